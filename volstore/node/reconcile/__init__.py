"""Brings the node's mounts in line with its work, one step at a time."""
