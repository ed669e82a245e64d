"""HTTP over aiohttp: the listener, connections with their limits, the parts of a request, and responses."""
