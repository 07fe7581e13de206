"""A real Kubernetes cluster of several machines on one Linux host. docs/internals/testing.md, "The lab", describes it."""
