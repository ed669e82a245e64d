"""Sends a command's requests to this host's node agent, and words their failures for the user."""

import os
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path
from typing import Any

from volstore.common.host_paths import DEFAULT_SOCKET
from volstore.protocol import control_socket, refusals
from volstore.terminal.output import Failed

_SETTINGS = Path("/etc/volstore")
_SILENT_SECONDS = 1.7
"""After so many seconds without an answer, the user is told that the node agent is silent. A working node agent says
what a request waits for a little sooner."""


class NoAgent(Failed):
    """No node agent has answered. `broke_off` says that a node agent had accepted the request, and then hung up."""

    def __init__(self, message: str, *, broke_off: bool) -> None:
        super().__init__(message)
        self.broke_off = broke_off


class Taken(Failed):
    """Another user has the volume."""


def ask(path: Path, request: dict[str, Any], *, tells: bool = False) -> Iterator[dict[str, Any]]:
    """Send a request to the node agent, and yield the lines of its answer. The last line has the key "Done".

    With `tells`, a line for the user is also yielded if the node agent stays silent. Raises Failed if the request is
    refused, and NoAgent if no node agent answers.
    """
    said: control_socket.Line = {}
    try:
        with closing(control_socket.ask(path, request, _SILENT_SECONDS if tells else None)) as lines:
            for said in lines:
                yield said
    except control_socket.Refused as error:
        raise (Taken if error.reason == refusals.TAKEN else Failed)(f"Error: {error}") from None
    except OSError as error:
        raise NoAgent(
            f"Error: no node agent answers at {path} ({error.strerror or error}): {_way_to_an_agent(path)}",
            broke_off=isinstance(error, ConnectionResetError),
        ) from None
    except ValueError:
        raise Failed(f"Error: the program at {path} is no node agent") from None
    if "Done" not in said:
        raise NoAgent("Error: the node agent broke off its answer; see its log, and repeat", broke_off=True)


def _way_to_an_agent(path: Path) -> str:
    """The unit can't start without its settings. A user who may not look for those gets the usual advice."""
    is_server, is_node = (os.access(_SETTINGS / name, os.F_OK) for name in ("volstore.toml", "node.toml"))
    if path == DEFAULT_SOCKET and is_server and not is_node:
        return (
            "this host is a server, but no node. To make it a node, repeat `volstore setup server` with options for "
            "storage, such as --replicated 50GiB"
        )
    return "start it with systemctl start volstore-node, or without systemd with volstore node run"


def answer(path: Path, request: dict[str, Any]) -> Any:
    """Send a request, and return only its result, which is the value of "Done". Raises Failed as `ask` does."""
    found = None
    for said in ask(path, request):
        found = said.get("Done", found)
    return found
