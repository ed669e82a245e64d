"""The API of access control and namespaces."""
