"""What runs raftsafe: the `safe` command, manifests, images, injector and controller."""

VERSION = "0.11.0"
"""It is a constant because reading the package's metadata takes longer than most commands."""
DOCS = "docs"
"""The location of the manual, which hints and `safe --help` refer to."""
