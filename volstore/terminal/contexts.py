"""Reads and writes the user's contexts. A context is a cluster's address and credentials under a name, so that the user
needn't set variables for each command."""

import json
import os
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any
from urllib.parse import urlsplit

from volstore.client import Connection
from volstore.client.connection import servers_of
from volstore.common import other_servers
from volstore.common.addresses import is_loopback
from volstore.common.text_files import read_text
from volstore.terminal.output import Failed, write_private

FIELDS = tuple(Connection.__dataclass_fields__)
VERSION = 1
"""This is the version of the file's layout. A file that names no version has version 1."""
_SETTINGS, _STATE = Path("/etc/volstore"), Path("/var/lib/volstore")


@dataclass(slots=True)
class Contexts:
    """The content of the file. Each context has those fields of a `Connection` that are set."""

    current: str = ""
    named: dict[str, dict[str, str]] = field(default_factory=dict)

    def find(self, name: str) -> dict[str, str]:
        """Return the context with this name. Raises Failed."""
        if name not in self.named:
            known = f"there are {', '.join(sorted(self.named))}" if self.named else "none is set"
            raise Failed(f'There is no context "{name}"; {known} (see volstore context --help)')
        return self.named[name]


def in_use(environ: Mapping[str, str], given: Mapping[str, str | None]) -> dict[str, str]:
    """Return the context that VOLSTORE_CONTEXT names, or else the current context. Raises Failed.

    If a flag or VOLSTORE_ADDR names a server, no context applies, because a context's token must go only to its own
    cluster.
    """
    if given.get("address") or environ.get("VOLSTORE_ADDR"):
        return {}
    contexts = load()
    name = environ.get("VOLSTORE_CONTEXT") or contexts.current
    return with_learnt_servers(contexts.find(name)) if name else {}


def with_learnt_servers(context: dict[str, str]) -> dict[str, str]:
    """If `volstore setup` has made the context, add the servers of which this machine's server or node agent has learnt
    since. The context has only the servers of that time, which may be a single one, or may all have been replaced."""
    folder, token = Path(context.get("cacert", "")).parent, context.get("token")
    if not folder.is_absolute():
        return context
    state = _STATE if folder == _SETTINGS else folder  # `setup --dir` has everything in one folder.
    learnt: list[str] = []
    # These files are missing if the machine lacks that role, and only root may read them.
    with suppress(OSError, ValueError):
        if read_text(folder / "admin-token").strip() == token:
            learnt += [f"https://{address}" for address in other_servers.read(state / "data").values()]
    with suppress(OSError, ValueError):
        if read_text(state / "node/token").strip() == token:
            learnt += read_text(state / "node/servers").replace(",", " ").split()
    # A server's own address comes first. The context's further addresses come last, because they may be outdated.
    first, *further = context["address"].split(",")
    return context | {"address": ",".join(dict.fromkeys([first, *learnt, *further]))} if learnt else context


def check_destination(name: str, context: Connection, used: Connection) -> str:
    """Return a warning if `used` takes the context's token to a server that may not be of the context's cluster. Raises
    Failed if a token that has travelled only under TLS would cross the network in clear text, and BadAddress."""
    if not context.token or used.token != context.token:
        return ""
    own = servers_of(context)
    # Only a server of the context's own authority can complete a handshake, which precedes the token.
    is_pinned = (context.cacert or context.capath) and (used.cacert, used.capath) == (context.cacert, context.capath)
    others = [url for url in servers_of(used) if url not in own]
    doubtful = [url for url in others if not (url.startswith("https:") and is_pinned and used.verifies)]
    exposed = [url for url in doubtful if url.startswith("http:") and not is_loopback(urlsplit(url).hostname or "")]
    if exposed and all(url.startswith("https:") for url in own):
        raise Failed(
            f'Error: the token of the context "{name}" would go to {exposed[0]} without TLS, so nothing was sent: '
            "write https:// in the address, or leave --context out"
        )
    if doubtful:
        return (
            f'the token of the context "{name}" goes to {doubtful[0]}, which is no server of that context. If that is '
            "another cluster's server, replace the token"
        )
    return ""


def path() -> Path:
    """Return the file's path, which follows the XDG Base Directory Specification."""
    folder = os.environ.get("XDG_CONFIG_HOME", "")
    return Path(folder if folder.startswith("/") else os.path.expanduser("~/.config"), "volstore", "contexts.json")  # noqa: PTH111  # a user may have no home


def load() -> Contexts:
    """Read the contexts. A missing file has none. Raises Failed if the file is unreadable or invalid."""
    file = path()
    try:
        found = json.loads(file.read_bytes())
    except FileNotFoundError, NotADirectoryError:
        return Contexts()
    except OSError as error:
        raise Failed(f"Can't read the contexts in {file}: {error.strerror}") from None
    except ValueError as error:
        raise Failed(f"{file} is not JSON: {error}; mend it, or remove it and set the contexts again") from None
    version = found.get("version") if isinstance(found, dict) else None
    if type(version) is int and version > VERSION:
        raise Failed(
            f"{file} is of version {version}, and this volstore reads up to version {VERSION}: a newer one wrote it; "
            "upgrade this one"
        )
    if problem := _problem(found):
        raise Failed(f"{file}: {problem}; mend it, or remove it and set the contexts again")
    return Contexts(found["current"], found["contexts"])


def _problem(found: Any) -> str:
    if not isinstance(found, dict) or found.keys() - {"version"} != {"current", "contexts"}:
        return 'it has to be an object of "current" and "contexts"'
    if type(version := found.get("version", 1)) is not int or version < 1:
        return '"version" has to be a whole number, from 1'
    if not isinstance(found["current"], str) or not isinstance(found["contexts"], dict):
        return '"current" has to be a name, and "contexts" an object'
    for name, context in found["contexts"].items():
        if not isinstance(context, dict):
            return f'context "{name}" has to be an object'
        for key, value in context.items():
            if key not in FIELDS:
                return f'context "{name}" has no "{key}"; there are {", ".join(FIELDS)}'
            if not isinstance(value, str):
                return f'"{key}" of context "{name}" has to be a string'
        if not context.get("address"):
            return f'context "{name}" has no "address"'
    return ""


def save(contexts: Contexts) -> None:
    """Write the contexts to the user's file. Raises Failed."""
    file = path()
    try:
        file.parent.mkdir(mode=0o700, parents=True, exist_ok=True)
    except OSError as error:
        raise Failed(f"Error making {file.parent}: {error.strerror}") from None
    version = {"version": VERSION}
    text = json.dumps(
        {**version, "current": contexts.current, "contexts": contexts.named}, indent=4, ensure_ascii=False
    )
    write_private(file, f"{text}\n".encode())


def remove(name: str) -> None:
    """Remove a context, and the file with the last context. Raises Failed and OSError."""
    known = load()
    known.named.pop(name, None)
    known.current = known.current if known.current in known.named else ""
    if known.named:
        save(known)
        return
    file = path()
    file.unlink(missing_ok=True)
    with suppress(OSError):  # The directory stays if it has other files.
        file.parent.rmdir()
