"""Keeps the released import paths of moved modules working. An old path gives the same module as the new one.

Each package that has lost modules imports this one. Our own source uses only the new paths: mypy finds no file for an
old one.
"""

from __future__ import annotations

from node.model._importer import serve_old_paths

NEW_PATHS = {
    "node.canaries.holders": "node.canaries.recipients",
    "node.rotations._health": "node.kube._health",
    "node.rotations._probes": "node.kube._probes",
    "node.rotations.census": "node.kube.census",
    "node.rotations.object_list": "node.kube.object_list",
    "node.rotations.shared_lists": "node.kube.shared_lists",
    "node.tokens.kube_api": "node.kube.kube_api",
    "node.tokens.list_watch": "node.kube.list_watch",
    "node.tokens.metadata": "node.kube.metadata",
    "node.tokens.own_token": "node.kube.own_token",
    "node.tokens.reviews": "node.kube.reviews",
}
"""The present path of each moved module, by its released path."""

serve_old_paths(NEW_PATHS)
