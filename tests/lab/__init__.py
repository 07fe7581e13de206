"""A real Kubernetes cluster of several machines on one Linux host. docs/internals/testing.md, "The lab", describes it.

The Kubernetes logs are in RAFTSAFE_LAB (/var/tmp/raftsafe-lab). The lab leaves binaries in ~/.cache/raftsafe-lab, and
images in Buildah's store. With systemd, the Debian packages also start etcd and containerd, which the lab does not use.
"""
