"""Facts are what users say about a volume besides Nomad's fields, such as its protection.

volstore/protocol/volume_facts.py lists them. All facts share these commands and this storage, so that a new fact is
exported, restored and removed with its volume without further code.
"""
