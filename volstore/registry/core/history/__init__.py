"""The history of each volume: what changed, and who changed it. It is replicated, and outlasts the volume's removal."""
