"""Helpers that the tests of `volstore volume` share."""

from volstore.cli.repository import showing

WRITABLE = {"RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]}


def block(id: str, *more: str, plugin: str = "plugin-id1") -> str:
    modes = 'capability {\naccess_mode = "single-node-writer"\nattachment_mode = "file-system"\n}'
    return "\n".join((f'volume "{id}" {{', 'type = "csi"', f'plugin_id = "{plugin}"', modes, *more, "}\n"))


def meanwhile(monkeypatch, registry, command):
    """Apply the command after `apply` has made its plan, and before it writes."""
    show = showing.show

    def show_and_write(*shown):
        show(*shown)
        assert registry.apply(command(registry)).status == 200

    monkeypatch.setattr(showing, "show", show_and_write)
