"""A KMS for tests: Vault's transit engine, a KMS v2 plugin for it, and a store that uses them."""
