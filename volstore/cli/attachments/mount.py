"""`volstore mount`, `unmount` and `mounts`: volumes on this host, by its node agent."""

from __future__ import annotations

import json
import os
import socket
import sys
from collections.abc import Callable, Iterator
from pathlib import Path
from typing import Any

import click

from volstore.cli.common.arguments import Duration, SingleDash, output_options, polled
from volstore.cli.common.output import Failed, Form, complain, echo, table
from volstore.cli.common.paging import Paging, choice_options

# Requests to this host's node agent: over its socket, without a token.


SOCKET_VARIABLE = "VOLSTORE_NODE_SOCKET"
DEFAULT_SOCKET = "/run/volstore/node.sock"


def socket_option(function: Callable[..., Any]) -> Callable[..., Any]:
    return click.option(
        "--socket",
        "socket_path",
        type=click.Path(path_type=Path),
        envvar=SOCKET_VARIABLE,
        default=DEFAULT_SOCKET,
        show_default=True,
        help=f"The node agent's socket [{SOCKET_VARIABLE}].",
    )(function)


own_node = click.option("--self", "own", is_flag=True, help="The node of this machine; asks its node agent.")


def own_node_id() -> str:
    """The ID of this host's node, from its agent. Raises Failed."""
    return str(answer(Path(os.environ.get(SOCKET_VARIABLE, DEFAULT_SOCKET)), {"Do": "status"})["NodeID"])


def ask(path: Path, request: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Send a request. Yields the agent's lines; the last one is {"Done": …}. Raises Failed."""
    with socket.socket(socket.AF_UNIX, socket.SOCK_STREAM) as connection:
        try:
            connection.connect(os.fspath(path))
            connection.sendall(json.dumps(request).encode() + b"\n")
            with connection.makefile("rb") as lines:
                for line in lines:
                    said = json.loads(line)
                    if "Failed" in said:
                        raise Failed(f"Error: {said['Failed']}")
                    yield said
                    if "Done" in said:
                        return
        except OSError as error:
            raise Failed(
                f"Error: no node agent answers at {path} ({error.strerror or error}): start it with volstore node run"
            ) from None
        except ValueError:
            raise Failed(f"Error: the program at {path} is no node agent") from None
    raise Failed("Error: the node agent broke off its answer; see its log, and repeat")


def answer(path: Path, request: dict[str, Any]) -> Any:
    """The `Done` of a request without steps. Raises Failed."""
    found = None
    for said in ask(path, request):
        found = said.get("Done", found)
    return found


# The commands.


_namespace = click.option(
    "--namespace",
    envvar=["VOLSTORE_NAMESPACE", "NOMAD_NAMESPACE"],
    default="default",
    show_default=True,
    help="The volume's namespace.",
)
_wait = click.option(
    "--wait", type=Duration(), default="5m", show_default=True, metavar="DURATION", help="Give up after so long."
)


@click.command(
    "mount", cls=SingleDash, short_help="Mount a volume on this host.", examples=["volstore mount db1 /srv/db"]
)
@click.argument("volume")
@click.argument("path")
@click.option(
    "--ro", "read_only", is_flag=True, help="To read only, in the mode multi-node-reader-only if it has that."
)
@click.option("--mode", default="", metavar="MODE", help="One of the volume's access modes, as single-node-writer.")
@click.option("--attachment", type=click.Choice(["file-system", "block-device"]), help="If the volume can be both.")
@click.option(
    "--job", default="mount", show_default=True, help="The job that uses it: writers of one job share a volume."
)
@_wait
@_namespace
@socket_option
def mount(
    volume: str,
    path: str,
    read_only: bool,
    mode: str,
    attachment: str | None,
    job: str,
    wait: float,
    namespace: str,
    socket_path: Path,
) -> None:
    """Mount VOLUME at PATH on this host, or where the node agent has it, for PATH -.

    It waits until the volume is mounted, or an error is final. If it fails, or at Ctrl-C, it undoes its own steps: an
    earlier claim stays. PATH must be empty, and is made if it doesn't exist. The last line of standard output is the
    path. An existing mount counts as success, and an unmount that waits there is taken back. The mount outlasts this
    command and the node agent: see `volstore unmount`. Exit code 0 mounted, 1 refused.
    """
    request = {
        "Do": "mount",
        "Volume": volume,
        "Path": "" if path == "-" else os.path.abspath(path),  # noqa: PTH100  # resolves no links: the agent refuses them
        "ReadOnly": read_only,
        "AccessMode": mode,
        "AttachmentMode": attachment,
        "Job": job,
        "Wait": wait,
        "Namespace": namespace,
    }
    _show(ask(socket_path, request))


@click.command(
    "unmount", cls=SingleDash, short_help="Unmount a volume, and release it.", examples=["volstore unmount db1"]
)
@click.argument("what", metavar="VOLUME|PATH")
@click.option(
    "--force",
    is_flag=True,
    help="Even if the plugin is away, fails or hangs, or the mount is unlisted. Never under a writer.",
)
@_wait
@_namespace
@socket_option
def unmount(what: str, force: bool, wait: float, namespace: str, socket_path: Path) -> None:
    """Undo `volstore mount`. Others can have the volume once nothing of it is left here."""
    if what.startswith((".", "/")):
        what = os.path.abspath(what)  # noqa: PTH100  # as above
    _show(ask(socket_path, {"Do": "unmount", "What": what, "Force": force, "Wait": wait, "Namespace": namespace}))


@click.command("mounts", cls=SingleDash, examples=["volstore mounts"])
@choice_options
@output_options
@polled
@socket_option
def mounts(paging: Paging, form: Form, socket_path: Path) -> None:
    """List the volumes that are claimed or mounted on this host."""
    found = paging.choose(answer(socket_path, {"Do": "mounts"}))
    if form.prints(found):
        return
    if not found:
        echo("No mount matches" if paging.filter else "Nothing is mounted")
    else:
        table(
            ["Volume", "Namespace", "Path", "Mode", "State", "Error"],
            [[one[key] for key in ("Volume", "Namespace", "Path", "Mode", "State", "Error")] for one in found],
        )


def _show(said: Iterator[dict[str, Any]]) -> None:
    """Print steps to standard error if it is a terminal, and the path to standard output."""
    for line in said:
        if line.get("Kind") == "path":
            echo(line["Text"])
        elif line.get("Kind") == "waits":
            complain(f"waits: {line['Text']}")
        elif line.get("Kind") == "step" and sys.stderr.isatty():
            complain(line["Text"])
