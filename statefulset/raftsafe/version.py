"""The version of raftsafe, and where its manual is."""

VERSION = "0.12.0"
"""It is a constant because reading the package's metadata takes longer than most commands."""
DOCS = "docs"
"""The location of the manual, which hints and `safe --help` refer to."""
