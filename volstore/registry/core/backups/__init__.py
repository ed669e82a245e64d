"""Restoring a backup, and what the registry must distrust afterwards."""
