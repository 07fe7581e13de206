"""Byte streams, and HTTP/1.1 over them. The protocols themselves are implemented by ssl and h11."""
