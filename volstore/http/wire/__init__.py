"""Bytes to requests and back: connections, the two parsers, and answers."""
