"""`volstore volume` and `volstore apply`."""
