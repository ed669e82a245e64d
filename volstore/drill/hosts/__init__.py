"""Drills of hosts: a service under `volstore run` loses its host, and must come back on another."""
