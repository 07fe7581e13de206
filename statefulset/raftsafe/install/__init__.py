"""What installs raftsafe: the manifests, the Helm chart that is generated from them, and the images.

base/, components/  link to the manifests in statefulset/, where the users of Kustomize find them
manifests.py        applies the options of `safe install`; installation.py has the names of the objects
installed.py        derives the options from an installed store's objects
chart/              writes the Helm chart
images/             builds the images; release/ publishes them, and released.py names the published ones
"""
