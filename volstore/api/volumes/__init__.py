"""The API of volumes."""
