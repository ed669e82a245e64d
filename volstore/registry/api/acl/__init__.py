"""The API of access control."""
