"""Reads and changes the local system for the node agent: its mounts, mount points, devices and processes."""
