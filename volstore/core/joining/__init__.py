"""Join tokens, and the credentials that a machine gets for one."""
