"""`hold=yes`: a pod that starts with a version on trial is *held*, which means not Ready, until `verify` has passed.

The first set of files is written together with a marker (files/manifest.py), and the sidecar's readiness probe fails
while that exists. Only a pod with the option imports this package.

decide.py     decides whether a hold ends, and when failed checks count against the version
run.py        runs the checks of a held pod, and removes the marker
container.py  takes the place of run.py if an init container is the check
"""
