"""The API of host volumes."""
