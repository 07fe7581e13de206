"""The rehearsal of a release. docs/internals/testing.md, "The release", describes it."""
