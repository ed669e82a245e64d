"""Binds the data directory of a server from `volstore setup` to its machine.

A copy of the directory is the same member as the original, so the two could vote twice in one election, or confirm a
write that only one of them has. Other servers aren't bound, because a container rightly moves between machines.
"""

import shlex
from pathlib import Path

import msgspec
import structlog

from cluster.api import LogError
from volstore.agent.config import AgentConfig
from volstore.common import paths
from volstore.common.private_files import replace_private
from volstore.linux.machine_ids import machine_ids

FILE = "machine"

_log = structlog.get_logger("volstore.agent")


def own_token_file(config: AgentConfig) -> Path | None:
    """Return the file with this server's management token, which only a server from `volstore setup` has."""
    file = None if config.tls_ca_file is None else config.tls_ca_file.with_name("admin-token")
    return file if file is not None and paths.exists(file) else None


def _stored(data_dir: Path) -> dict[str, str]:
    """Raises OSError and msgspec.DecodeError."""
    try:
        return msgspec.json.decode((data_dir / FILE).read_bytes(), type=dict[str, str])
    except FileNotFoundError, NotADirectoryError:
        return {}


def why_foreign(config: AgentConfig) -> str:
    """Say why the data directory may be another machine's, with the cure, or return "". Raises OSError."""
    try:
        stored = _stored(config.data_dir)
    except msgspec.DecodeError as error:
        why = f"has a damaged note of its machine ({error})"
    else:
        # Root may read an ID that the server's user can't, so the best ID that both have read decides.
        if next((stored[kind] == id for kind, id in machine_ids().items() if kind in stored), True):
            return ""
        why = "comes from another machine"
    return (
        f"{config.data_dir} {why}, and two machines must never be the server {config.name}. If this machine takes "
        f"that server's place, and the original never starts again, run `rm {shlex.quote(str(config.data_dir / FILE))}`"
        ' and repeat `volstore setup server`. Otherwise see "A clone of a host" in docs/setups/recovery.md'
    )


def check(config: AgentConfig) -> None:
    """Raises LogError if the server must not start on this machine, and OSError."""
    if why := why_foreign(config):
        raise LogError(why)


def bind(config: AgentConfig) -> None:
    """Note this machine's IDs in the checked data directory. A failure is only logged, because a server must also start
    on a full disk, and the next start tries again."""
    try:
        stored = _stored(config.data_dir)
        if (ids := stored | machine_ids()) != stored and own_token_file(config) is not None:
            replace_private(config.data_dir / FILE, msgspec.json.encode(ids) + b"\n")
    except OSError as error:
        _log.warning("machine_not_noted", reason=str(error))
