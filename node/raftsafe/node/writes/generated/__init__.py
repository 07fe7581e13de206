"""Builds the versions of secrets whose fields the store generates, for the admin API and for node/rotations/."""
