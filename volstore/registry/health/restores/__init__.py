"""What waits after a restore or a recovery of the registry, and what ends each wait."""
