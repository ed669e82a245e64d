"""Volumes: their table, its queries, and registration."""
