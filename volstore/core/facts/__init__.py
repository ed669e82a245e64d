"""The facts of volumes, which volstore/common/volume_facts.py lists: their table, their values and their commands."""
