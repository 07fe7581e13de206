"""The types that the store node and its clients share, and pure functions on them. Nothing here does I/O.

api/         declares the admin API, from which validation, OpenAPI and the client's calls are derived
kube/        reads the objects of Kubernetes
basic.py     declares the value types and their limits; attributes.py declares a secret's attributes
errors.py    defines the errors; levels.py names the storage levels
patterns.py  generates values; durations.py, quantity.py and quota.py parse what users write
blank.py     describes the fields that an input left empty; suspicious.py recognizes values that are never meant
kept.py      decides what a put keeps of the secret that it replaces
shell.py     quotes the commands that messages suggest
"""
