"""Reads and writes Nomad's specification of a namespace, as `nomad namespace apply` takes it.

Nomad ignores unknown keys and all but the first of repeated blocks. Here those are refused or merged.
"""

from typing import Any

from volstore.formats.hcl import fields, writer
from volstore.formats.hcl.parser import Item, Items

_CHOICE: fields.Schema = {
    "default": ("Default", fields.text),
    "allowed": ("Allowed", fields.texts),
    "denied": ("Denied", fields.texts),
}
_CAPABILITIES: fields.Schema = {
    f"{switch}_{what}": (f"{switch}_{what}".title().replace("_", ""), fields.texts)
    for what in ("task_drivers", "network_modes")
    for switch in ("enabled", "disabled")
}
_BLOCKS = {
    "capabilities": ("Capabilities", _CAPABILITIES),
    "node_pool_config": ("NodePoolConfiguration", _CHOICE),
    "vault": ("VaultConfiguration", _CHOICE),
    "consul": ("ConsulConfiguration", _CHOICE),
}


def _block(group: list[Item]) -> dict[str, Any]:
    name = group[0].name.lower()
    return fields.read_fields(fields.merged(group), _BLOCKS[name][1], name, any_case=True)


_NAMESPACE: fields.Schema = {
    "name": ("Name", fields.text),
    "description": ("Description", fields.text),
    "quota": ("Quota", fields.text),
    "meta": ("Meta", fields.text_map),
    **{name: (field, _block) for name, (field, _) in _BLOCKS.items()},
}


def read(items: Items) -> dict[str, Any]:
    """Convert a specification to the API's form. Raises FieldError."""
    return fields.read_fields(items, _NAMESPACE, "a namespace", any_case=True)


def as_hcl(namespace: dict[str, Any]) -> str:
    body: writer.Body = [(name.lower(), namespace[name]) for name in ("Name", "Description") if name in namespace]
    for name, (field, schema) in _BLOCKS.items():
        if (block := namespace.get(field)) is not None:
            said = [(key, block[part]) for key, (part, _) in schema.items() if part in block]
            body.append((name, [(key, tuple(value) if isinstance(value, list) else value) for key, value in said]))
    return writer.body_text(body + [("meta", writer.map_body(namespace.get("Meta", {})))] * ("Meta" in namespace))
