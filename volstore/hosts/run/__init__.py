"""`volstore run`: runs a service on a volume on one host at a time. docs/guides/services.md says what it guarantees.

runner.py has the main loop, and turn.py runs the service once. containers/ has all that concerns Docker, podman and
Compose. The other files serve these three questions:

- May the service run? guard.py holds it back after a standstill, and decisions.py says when it starts and stops.
- Does the service work? checks.py runs the checks, and sickness.py reports a sick host.
- Could this standby serve? readiness.py rehearses the start, and standing.py tells the node agent.
"""
