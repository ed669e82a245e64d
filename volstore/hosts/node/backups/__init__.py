"""Backs up volumes' data with restic, and restores it."""
