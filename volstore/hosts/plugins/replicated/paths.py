"""Where the plugin has its socket and its locks. `run` is the directory of the node agent's socket."""

from pathlib import Path

from volstore.hosts.plugins.replicated import PLUGIN_ID


def socket_in(run: Path) -> Path:
    return run / "plugins" / PLUGIN_ID / "csi.sock"


def locks_in(run: Path) -> Path:
    return run / "locks" / PLUGIN_ID
