"""`volstore volume`."""
