"""What `volstore run` does about Docker, podman and Compose.

- May the service start? barrier.py stops other writers, and taken_name.py frees the container's name.
- Which containers are the service's? members.py answers that, and running.py stops, freezes and kills them.
- Do they work? survey.py gathers facts about them, which troubles.py, placement.py and expectations.py judge.
- Would a move leave data behind that no mount shows? elsewhere.py looks for that.
"""
