"""Join tokens, and the credentials that a new server or node gets in exchange for one."""
