"""Certificates: creating, revoking and trusting them."""
