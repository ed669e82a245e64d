"""Restoring a registry backup, and what the registry must distrust afterwards."""
