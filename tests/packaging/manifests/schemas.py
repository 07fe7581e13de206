"""The release of Kubernetes whose schemas the manifests are validated against."""

from __future__ import annotations

VERSION = "1.36"
