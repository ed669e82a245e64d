"""Finds the mounts of this host, in all mount namespaces, and tests whether they reach their storage."""
