"""Finds and stops the containers of Docker, Compose and podman."""
