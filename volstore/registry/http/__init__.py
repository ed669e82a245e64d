"""Carries a request from the socket to its endpoint, and the answer back. The endpoints are in
`volstore.registry.api`."""
