"""Reads the input of `safe`: values from files and the prompt, documents in several formats, and times."""
