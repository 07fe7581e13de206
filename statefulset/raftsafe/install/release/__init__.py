"""The release script, `python -m raftsafe.install.release`. It runs in a Git checkout."""
