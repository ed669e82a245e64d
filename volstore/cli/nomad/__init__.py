"""`volstore import nomad`."""
