"""The path of a request: listener, protocol, router, rights, pipeline, answer."""
