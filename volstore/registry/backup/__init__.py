"""Backups of the registry as files: the archive, its encryption, and where the files are kept."""
