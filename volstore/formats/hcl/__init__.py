"""Reads HCL 1 and JSON as Nomad does. `parser` parses HCL into items, and `json_form` parses JSON into the same items.

`volume_file` converts items into the API's volumes, and `volstore.registry.api.acl.policy_parser` converts them
into rules.
"""
