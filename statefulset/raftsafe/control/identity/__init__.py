"""Creates a store's identity (its root key and CAs) exactly once, and provides it to each store node."""
