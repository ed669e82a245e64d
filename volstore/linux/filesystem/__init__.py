"""Walks over a volume's files, notices changes to them, and locks files."""
