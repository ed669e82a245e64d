"""The words in the answer to a dry run of a register, on which servers and commands must agree."""

CREATE, UPDATE, NONE, DEREGISTER = "create", "update", "none", "deregister"
"""These are the values of `Action`."""
SAME, DIFFERS = "same", "differs"
"""These are the values in `Hidden`, which compares secrets and mount flags."""
UNKNOWN = "unknown"
"""`Action` has this value if the caller may not learn the true one."""
