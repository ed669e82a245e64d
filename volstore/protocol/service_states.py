"""The states that an owner can give a service. The words are stored in the log, so they never change."""

RUNNING = "running"
"""The service runs on one host, and a standby takes over if it fails there."""
STOPPED = "stopped"
"""The servers release the service's volumes, as for a move, and call no standby."""
MAINTENANCE = "maintenance"
"""Only the last holder is called. It keeps the volumes and the addresses whatever becomes of the command, and doesn't
start the command."""

ALL = (RUNNING, STOPPED, MAINTENANCE)
