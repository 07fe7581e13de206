"""Cryptography: AES-256-GCM for data at rest, and TLS 1.3 certificates for data in transit.

Each ciphertext decrypts only in its context. A value is bound to the cluster, secret name, generation and write; a data
key to the cluster and generation; a file key to the cluster and purpose; a backup key to the cluster; and a record to
its number and file. The audit key and the request key always derive from the first root key.

Comparisons of values and MACs take constant time, and tokens are looked up by hash.

To *wrap* a key is to encrypt it with another, usually the root key. `aad` is additional authenticated data: it is not
encrypted, but decryption fails unless it is the same as for encryption.

    root key (32 bytes, the same on every node)
      |- ID                    4 bytes that identify the key without revealing it
      |- audit key             authenticates the audit log; stays that of the first root key
      |- request key           derives the IDs of repeated requests
      `- wrapping key
           |- file key         one per log segment and snapshot, in the file's header
           |    `- record n    nonce = n
           |- backup key       one per backup, also encrypted to the recovery key
           `- data key         one per generation, in the replicated state
                `- write key   one per write, derived from its random 128-bit ID
                     `- value  random nonce
    sealing key (X25519)       decrypts values from `safe seal`
    peer CA                    signs certificates between store nodes
    server CA                  signs certificates that sidecars and users verify
"""
