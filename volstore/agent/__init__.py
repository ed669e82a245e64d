"""The configuration of a server, which `volstore agent` starts. The server itself is in `volstore.registry.server`."""
