"""The endpoints of the backups of volumes' data. Those of registry backups are in api/backups.py."""
