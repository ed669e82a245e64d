"""A running server: connects the replicated log to the registry and its HTTP API."""
