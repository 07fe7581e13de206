"""The release script, `python -m statefulset.release`. It runs in a Git checkout."""
