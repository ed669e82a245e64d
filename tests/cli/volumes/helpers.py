"""Helpers that the tests of `volstore volume` share."""

from __future__ import annotations

WRITABLE = {"RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]}


def block(id: str, *more: str, plugin: str = "plugin-id1") -> str:
    modes = 'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}'
    return "\n".join((f'volume "{id}" {{', 'type = "csi"', f'plugin_id = "{plugin}"', modes, *more, "}\n"))
