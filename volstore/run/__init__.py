"""`volstore run`: runs a service on a volume on one host at a time. `runner.py` has its main loop."""
