"""The words of plans, on which servers and commands must agree."""

from collections.abc import Mapping
from typing import Any

CREATE, UPDATE, NONE, DEREGISTER = "create", "update", "none", "deregister"
RESTORE, MOVE, REPLACE, DELETE = "restore", "move", "replace", "delete"
"""These are the values of `Action`. A volume is deregistered, and any other object is deleted."""
SAME, DIFFERS = "same", "differs"
"""These are the values in `Hidden`, which compares secrets and mount flags."""
UNKNOWN = "unknown"
"""`Action`, or a value in `Hidden`, is this if the caller may not learn the true one."""

NAMESPACE, PLUGIN, CLASS, POLICY, ROLE = "namespace", "plugin", "class", "policy", "role"
AUTH_METHOD, BINDING_RULE, VOLUME = "auth-method", "binding-rule", "volume"
KINDS = (NAMESPACE, PLUGIN, CLASS, POLICY, ROLE, AUTH_METHOD, BINDING_RULE, VOLUME)
"""The kinds of objects that have files. An object may refer only to the kinds before its own."""
SHARES_DISK = "SharesDisk"
"""With this field, a volume's definition allows that its disk has another volume. The field isn't stored."""
MOST_CHANGES = 1000
"""One command of the log applies at most so many changes, because every server applies it without a pause."""

Definition = dict[str, Any]
"""All that a user can say about an object, with the API's names."""

NAMING = {
    VOLUME: ("Namespace", "ID"),
    PLUGIN: ("ID",),
    BINDING_RULE: ("AuthMethod", "BindType", "BindName", "Selector"),
}
"""The fields that name an object, unless that is `Name` alone. The ID of a binding rule is random, and differs in a
rebuilt registry, so a rule is named by what it does."""


def name_of(kind: str, definition: Mapping[str, Any]) -> str:
    return "/".join(str(definition.get(field) or "") for field in NAMING.get(kind, ("Name",))).rstrip("/")
