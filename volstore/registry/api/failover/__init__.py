"""Automatic failover: fence devices, fences, the pause, and what node agents get of them."""
