"""Helpers that the tests of the plugin `dir` share."""

WRITER = {"mode": "SINGLE_NODE_WRITER"}
MOUNT, BLOCK = {"mount": {}, "access_mode": WRITER}, {"block": {}, "access_mode": WRITER}
