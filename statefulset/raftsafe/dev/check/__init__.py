"""`safe dev --check`: verifies the store's guarantees step by step, on real processes."""
