"""The leader's own changes of the members: it removes dead ones, and follows those that moved."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence

import structlog

from cluster.api import MemberStatus
from volstore.common.text import host_and_port
from volstore.core.store.errors import ApiError
from volstore.http.server.registry import LeadershipMoved
from volstore.server.config.settings import is_loopback, reachable

_FEWEST = 3
"""The least voters that must remain. With fewer, removing one makes nothing safer, and the member might come back."""
_LOOKS = 10
"""The number of checks within the time that a member may be away."""
_DEADLINE = 10.0
_MOVES_EVERY = 0.5
"""Seconds between two looks for members that moved."""
_CONNECT_SECONDS = 2.0

_log = structlog.get_logger("volstore.agent")


def to_remove(members: Sequence[MemberStatus], away_seconds: float) -> str | None:
    """The member to remove now: the one silent for longest, if that is too long. `members` as the leader sees them. A
    new leader counts from its election on.
    """
    voters = sum(status.member.voter for status in members)
    gone = [
        (status.last_contact, status.member.name)
        for status in members
        if status.last_contact is not None
        and status.last_contact > away_seconds
        and not status.connected
        and (voters > _FEWEST or not status.member.voter)
    ]
    return max(gone)[1] if gone else None


async def remove_the_dead(
    members: Callable[[], Sequence[MemberStatus]],
    remove: Callable[[str, float], Awaitable[None]],
    away_seconds: float,
) -> None:
    """Check regularly for dead members, and `remove` each (by name, with a deadline in loop time), until cancelled."""
    while True:
        await asyncio.sleep(away_seconds / _LOOKS)
        name = to_remove(members(), away_seconds)
        if name is None:
            continue
        try:
            await remove(name, asyncio.get_running_loop().time() + _DEADLINE)
        except (ApiError, LeadershipMoved) as error:
            _log.warning("dead_member_stays", name=name, reason=str(error) or "another server leads")
        else:
            _log.warning("dead_member_removed", name=name, away_seconds=away_seconds)


async def check_move(old: str, new: str) -> None:
    """Raises ValueError if the move would cut its member off. The member would never hear of such a move, and so
    wouldn't ask to come back once its setting is right again."""
    host, port = host_and_port(reachable(new))
    if is_loopback(host) and not is_loopback(host_and_port(old)[0]):
        raise ValueError(f"other machines can't reach {new}: check its raft_advertise")
    try:
        async with asyncio.timeout(_CONNECT_SECONDS):
            connection, _ = await asyncio.get_running_loop().create_connection(asyncio.Protocol, host, port)
    except OSError as error:
        raise ValueError(f"it can't be reached there ({str(error) or 'no answer'}): check its raft_advertise") from None
    connection.close()


async def follow_moves(
    members: Callable[[], Sequence[MemberStatus]], move: Callable[[str, str, float], Awaitable[None]]
) -> None:
    """`move` each member (name, address, deadline in loop time) to the address at which it started, until cancelled."""
    obstacles: dict[str, str] = {}
    while True:
        await asyncio.sleep(_MOVES_EVERY)
        for status in members():
            if not status.moves_to or status.refused or status.match_index is None:  # Only a leader has that index.
                continue
            name = status.member.name
            try:
                await check_move(status.member.address, status.moves_to)
                await move(name, status.moves_to, asyncio.get_running_loop().time() + _DEADLINE)
            except LeadershipMoved:
                break  # The leader hears the same request.
            except (ApiError, ValueError) as error:
                if obstacles.get(name) != str(error):
                    obstacles[name] = str(error)
                    _log.warning("member_not_moved", name=name, address=status.moves_to, reason=str(error))
            else:
                obstacles.pop(name, None)
                _log.warning("member_moved", name=name, address=status.moves_to, before=status.member.address)
                break  # The change took time: look at the members again.
