"""Reports the volumes whose copies meet in plain text, and the tunnels that have stopped working."""

from collections.abc import Iterable, Iterator

from volstore.protocol.tunnel import BLOCKED, FAULT, KEY
from volstore.protocol.tunnel_firewall import FIREWALL_CURE
from volstore.protocol.volume_users import listed
from volstore.registry.core.lifecycle.disks.lives import volume_on
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.replicas import condition, tunnel, tunnel_moves
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.replicas.tunnel_moves import is_well
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label

UNENCRYPTED = declare(
    "copies-unencrypted", PROBLEM, "A volume's copies meet in plain text, and can't move into the tunnel.", IN_TEXT
)
AWAIT_TUNNEL = declare(
    "copies-await-tunnel", NOTICE, "A volume's copies meet in plain text, and are about to move by themselves.", IN_TEXT
)
TUNNEL_DOWN = declare("tunnel-down", PROBLEM, "The tunnel between the hosts of a volume doesn't work.", IN_TEXT)
BREAK_SECONDS = 120
"""For so long after a move, it is no problem that the copies haven't met again, or that one is catching up."""
_OF_A_BREAK = ("", condition.UNCONNECTED, condition.FROZEN)


def obstacle(state: State, first: str, second: str) -> str:
    """Say what an owner must do for the tunnel between two running hosts, or return "" if nothing is known."""
    if not (tunnel.is_up(state, first) and tunnel.is_up(state, second)):
        return ""
    for node_id in (first, second):
        if fault := tunnel.said(state, node_id, FAULT):
            return f"on {host_name(state, node_id)}, {fault}"
        if not tunnel.said(state, node_id, KEY):
            return f"{host_name(state, node_id)} has no tunnel. Upgrade that host"
    ways = (first, second), (second, first)
    unreached = sorted(host_name(state, other) for own, other in ways if tunnel.proof(state, own, other) == BLOCKED)
    hosts = " and ".join(unreached)
    return hosts and f"no connection reaches {hosts} through the tunnel. On {hosts}, {FIREWALL_CURE}"


def of_all(state: State, now: int) -> Iterator[Problem]:
    """`now` is a date, in nanoseconds since 1970."""
    return _of_disks(state, state.replicas, now)


def of_one(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    for problem in _of_disks(state, filter(None, [state.replicas.of(volume)]), now):
        yield problem._replace(namespace=volume.namespace, volume_id=volume.id)


def _of_disks(state: State, rows: Iterable[ReplicatedDisk], now: int) -> Iterator[Problem]:
    """The volumes of two hosts share an entry if they have the same trouble."""
    alike: dict[tuple[str, str, str, str], list[str]] = {}
    for row in rows:
        first, second = sorted(copy.node_id for copy in row.pair.copies)
        kind, why = _trouble(state, row, first, second, now)
        if why and (volume := volume_on(state, *row.key)) is not None:
            alike.setdefault((kind, first, second, why), []).append(label((volume.namespace, volume.id)))
    for (kind, first, second, why), names in sorted(alike.items()):
        hosts = " and ".join(sorted(host_name(state, id) for id in (first, second)))
        volumes = f"{len(names)} volumes ({listed(sorted(names))})" if names[1:] else f"volume {names[0]}"
        if kind == TUNNEL_DOWN:
            text = f"the tunnel between {hosts} is down, so the copies of {volumes} can't connect: {why}"
        else:
            text = f"the data of {volumes} travels between {hosts} unencrypted: {why}"
        yield Problem(kind, text, subject=f"{first} {second}", number=len(names))


def _trouble(state: State, row: ReplicatedDisk, first: str, second: str, now: int) -> tuple[str, str]:
    """Return the kind of the disk's trouble and its cause, which is "" if there is no trouble."""
    if tunnel.is_encrypted(row.pair):
        return TUNNEL_DOWN, obstacle(state, first, second)
    if why := obstacle(state, first, second):
        return UNENCRYPTED, why
    if not (tunnel.is_up(state, first) and tunnel.is_up(state, second)):
        return UNENCRYPTED, ""  # The host that is away is a problem of its own.
    if sick := tunnel_moves.unwritable_hosts(state, row):
        return UNENCRYPTED, f"the own disk of {host_name(state, sick[0])} takes no writes. Mend that problem first"
    last = held_up_by(state)
    if last is not None and not is_moving(state, last, now):
        return UNENCRYPTED, (
            "volumes move into the tunnel one at a time, and the volume that has moved last lacks its second copy. "
            "Mend that volume's problem first"
        )
    if not tunnel_moves.is_well(state, row):
        return UNENCRYPTED, "a volume moves into the tunnel by itself as soon as both of its copies are current"
    return AWAIT_TUNNEL, "volumes move into the tunnel by themselves, one at a time"


def _has_only_a_break(state: State, row: ReplicatedDisk) -> bool:
    return not is_well(state, row) and all(one.cause in _OF_A_BREAK for one in condition.conditions(state, row))


def is_moving(state: State, row: ReplicatedDisk, now: int) -> bool:
    """Whether the disk is in the short break of its move. `now` is a date, in nanoseconds since 1970."""
    last = state.replicas.last_move.get("")
    is_recent = last is not None and last.disk == row.key and abs(now - last.date) < BREAK_SECONDS * 10**9
    return is_recent and _has_only_a_break(state, row)


def held_up_by(state: State) -> ReplicatedDisk | None:
    """Return the disk that has moved last, if its copies haven't met again although their hosts and disks work."""
    last = state.replicas.last_move.get("")
    row = None if last is None else state.replicas.get(last.disk)
    return row if row is not None and _has_only_a_break(state, row) else None
