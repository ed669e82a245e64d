"""`volstore acl` and `volstore login`."""
