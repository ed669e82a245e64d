"""Tests on hosts with a real systemd, dockerd and podman: `make test-hosts`, as root on Debian."""
