"""A server's settings, keys and certificates."""
