"""The web console: static files, written by hand and served as they are (`volstore/registry/api/console.py`)."""
