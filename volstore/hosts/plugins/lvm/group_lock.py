"""Gets a shared volume group's lock for the plugin. Messages call that lock the host's "turn".

volstore/hosts/node/group_locks.py has the node agent's side. The plugin asks for the lock itself, so no caller of its
socket can make it change the group without the lock.
"""

import asyncio
import secrets
from collections.abc import AsyncIterator, Callable
from contextlib import aclosing, asynccontextmanager
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm.group import Group
from volstore.linux.filesystem.lock_files import locked
from volstore.protocol import control_socket
from volstore.protocol.tickets import ticket_directory

_REDIAL_SECONDS = 0.5


@asynccontextmanager
async def group_lock(node_socket: Path, group: Group, waits: Callable[[str], None]) -> AsyncIterator[int]:
    """Wait for the group's lock, and yield the descriptor of the ticket's file, which each program must inherit.

    The host holds the lock until this block and all those programs have ended. `waits` is told each reason for waiting.
    Raises Refusal and OSError.
    """
    ticket_id = secrets.token_hex(16)
    request = {"Do": "turn", "Ticket": ticket_id, "Group": group.uuid, "GroupName": group.name}

    def tell(why: str) -> None:
        waits(f"this host waits for the turn to change volume group {group.name}: {why}")

    async with locked(ticket_directory(node_socket) / ticket_id) as lock:
        tell("the servers haven't answered yet")
        while not await _is_granted(node_socket, request, tell):
            tell(f"no node agent answers at {node_socket}")
            await asyncio.sleep(_REDIAL_SECONDS)
        yield lock


async def _is_granted(node_socket: Path, request: dict[str, str], tell: Callable[[str], None]) -> bool:
    """False if the node agent isn't there or has ended. Its successor takes the same ticket. Raises Refusal."""
    try:
        async with aclosing(control_socket.ask_async(node_socket, lambda: request)) as lines:
            async for line in lines:
                if "Done" in line:
                    return True
                tell(line["Text"])
    except control_socket.Refused as error:
        text = f"volume group {request['GroupName']} is shared, and this host gets no turn to change it"
        raise Refusal("FAILED_PRECONDITION", f"{text}: {error}") from None
    except FileNotFoundError, ConnectionError:
        return False
    return False
