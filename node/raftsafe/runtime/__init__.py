"""What every server process needs: a way to load its TLS key, and to log what nothing has handled."""
