"""The ID and the socket of a volume group's plugin. `run` is the directory of the node agent's socket."""

from pathlib import Path


def plugin_id_of(group_name: str) -> str:
    return f"lvm-{group_name}"


def socket_of(group_name: str, run: Path) -> Path:
    return run / "plugins" / plugin_id_of(group_name) / "csi.sock"
