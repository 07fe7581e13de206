"""The store node: one member of the replicated secrets store. node/app.py assembles its parts."""
