"""Reads JSON and query strings, and writes JSON."""
