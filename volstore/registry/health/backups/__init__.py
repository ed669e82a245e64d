"""The problems of the volumes' backups."""
