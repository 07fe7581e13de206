"""The release of Kubernetes whose schemas the manifests are validated against."""

VERSION = "1.36"
