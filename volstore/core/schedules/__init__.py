"""Scheduled snapshots of volumes, and their pruning. All periods are in log time, so any leader goes on with them."""
