"""`volstore run`: runs a service on a volume on one host at a time. docs/guides/services.md says what it guarantees.

runner.py has the main loop, and turn.py runs the service once. The other files serve these four questions:

- May the service run? barrier.py stops other writers, names.py frees the container's name, guard.py holds the service
  back after a standstill, and decisions.py says when it starts and stops.
- Which containers are the service's? members.py answers that, and containers.py stops, freezes and kills them.
- Does the service work? checks.py runs the checks, sickness.py reports a sick host, and survey.py gathers facts about
  the containers, which troubles.py, placement.py and expectations.py judge.
- Could this standby serve? readiness.py rehearses the start, and standing.py tells the node agent.
"""
