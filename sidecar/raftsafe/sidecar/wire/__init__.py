"""The protocol between a sidecar and a store node, for both ends. Start reading at protocol.py. Pure."""
