"""Cryptography: AES-256-GCM for data at rest, and TLS 1.3 certificates for data in transit.

Each ciphertext decrypts only in its context. A value is bound to the cluster, secret name, generation and write; a data
key to the cluster and generation; a file key to the cluster and purpose; a backup key to the cluster; and a record to
its number and file. The audit key and the request key always derive from the first root key.

Comparisons of values and MACs take constant time, and tokens are looked up by hash.

To *wrap* a key is to encrypt it with another, usually the root key. `aad` is additional authenticated data: it is not
encrypted, but decryption fails unless it is the same as for encryption.
"""
