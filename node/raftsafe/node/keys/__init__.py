"""Loads, shares and rotates the keys of a running node. node/crypto defines the keys and their formats.

node_keys.py         holds the keys in use, and shares them through a directory outside Kubernetes
identity_keeper.py   shares them through a Secret, which identity_secret.py reads and writes
rotator.py           takes the steps of a rotation; resealer.py re-encrypts the values
key_status.py        reports what a rotation waits for, and which members may still have a retired key
kms.py               encrypts the identity with a KMS plugin; kms_grpc.py calls the plugin
kms_plan.py          decides when to write the Secret and when to trust a plugin; kms_monitor.py gathers the facts
kms_switch.py        turns the KMS on and off

The identity (`Rings`) is the store's root key, sealing key and CAs, and each change of it is a new revision. Data keys
encrypt the values, are numbered by generation, and are wrapped (encrypted) by the root key. Each node has its own
plugin for the key management service (KMS), which wraps the key that protects the identity's Secret.
"""
