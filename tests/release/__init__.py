"""The rehearsal of a release. docs/testing.md, "The release", describes it."""
