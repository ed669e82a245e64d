"""The holds: uses of a volume by containers, fstab mounts and `volstore run`, which end together with their users."""
