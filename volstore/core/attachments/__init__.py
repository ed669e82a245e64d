"""Volumes on hosts: which nodes have, get or lose them, and the controller calls for that."""
