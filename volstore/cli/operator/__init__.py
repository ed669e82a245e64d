"""`volstore operator`, and the commands that set up and repair a cluster."""
