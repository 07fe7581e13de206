"""The keys of a running node: where it has them from, and how they are rotated. node/crypto has what a key is.

node_keys.py         those in use, and their folder where there is no Kubernetes
identity_keeper.py   their Secret in the cluster
rotator.py           the steps of a rotation; resealer.py seals the values anew
key_status.py        what each key waits for; leftovers.py says where a retired one may still be
"""
