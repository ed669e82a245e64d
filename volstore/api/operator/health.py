"""Judges a cluster's health from the status of each member, and describes each problem in words.

No single server can do that from its own state: only the others see that they can't reach a member, and only the member
itself knows that its disk is full.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from itertools import chain

from msgspec import Struct, field

from volstore.api.operator import safeguards
from volstore.api.operator.cluster_admin import PeerView, ServerStatus
from volstore.common.quorum import majority
from volstore.common.text import command_line
from volstore.common.units import format_duration

LAG = 1000
"""A member that lacks more log entries than this is reported as lagging."""
SLOW_SYNC = 0.1
"""A disk counts as slow if a sync takes so many seconds or more."""
SLOW_SYNC_COUNTS = 15.0
"""A slow sync counts as a problem for so many seconds. Without that limit it would count for ever in an idle cluster,
where no later sync follows."""
CERTIFICATE_DAYS = 30
"""A certificate is reported if it expires within so many days."""
LEAST_FREE = 1 << 30
LEAST_FREE_SHARE = 0.1
"""A disk counts as nearly full if its free bytes, or the free share of its bytes or inodes, are below these values."""


class Report(Struct, frozen=True):
    """A member's status, or the reason why the member didn't answer."""

    name: str
    status: ServerStatus | None
    why: str = ""


class ClusterHealth(Struct, frozen=True):
    """The verdict on a cluster. `tolerance` says how many more voters may fail before writes stop. `problems` is empty
    in a healthy cluster. `silent` maps each problem that follows from a server's silence to that server's name."""

    healthy: bool
    tolerance: int
    problems: tuple[str, ...]
    silent: dict[str, str] = field(default_factory=dict)


def judge(asked: ServerStatus, reports: Sequence[Report]) -> ClusterHealth:
    """Judge the cluster. `asked` is the status of the server that got the request. `reports` has an entry for each
    member, including those that didn't answer."""
    if not asked.peers:
        return ClusterHealth(False, 0, (f"{asked.name} {waiting(asked)}", *_of_server(asked)))
    problems: list[str] = []
    silent: dict[str, str] = {}
    voters = [peer.server for peer in asked.peers if peer.server.voter]
    said = {report.name: report.status for report in reports if report.status is not None}
    quorum = majority(len(voters))
    leader = next((server for server in said.values() if server.role == "leader"), None)
    cut_off = {peer.server.name for peer in leader.peers if peer.server.status != "alive"} if leader else set()
    able = [name for name in (server.name for server in voters) if name in said and not said[name].fault]
    able = [name for name in able if name not in cut_off]
    tolerance = len(able) - quorum
    if leader is None:
        problems.append(f"no server leads: {len(able)} of {len(voters)} voters can be asked, {quorum} are needed")
    for report in reports:
        if report.status is None:
            problems.append(f"{report.name} does not answer: {report.why}")
            silent[problems[-1]] = report.name
        else:
            problems += _of_server(report.status)
    if leader is not None:
        for peer in leader.peers:
            problems += (of_peer := _of_peer(peer))
            if peer.server.name not in said:
                silent |= dict.fromkeys(of_peer, peer.server.name)
            if peer.server.name in said and not peer.refused and len(leader.peers) > 1:
                problems += _of_address(said[peer.server.name], leader.name, peer)
    links = _of_links(said, leader)
    problems += links
    silent |= {text: name for text, name in links.items() if name not in said}
    problems += _differences(said)
    problems += safeguards.differences(said.values())
    if tolerance <= 0 and len(voters) > 1 and leader is not None:
        problems.append(f"no other voter may be lost: {len(able)} of {len(voters)} can be asked, {quorum} are needed")
        if missing := [server.name for server in voters if server.name not in said]:
            silent[problems[-1]] = missing[0]
    return ClusterHealth(not problems, max(tolerance, 0), tuple(problems), silent)


def waiting(server: ServerStatus) -> str:
    """Describe the state of a server that is no member yet. The caller puts the server's name before these words."""
    return "waits to be added to the cluster" + (f": {server.join_waits}" if server.join_waits else "")


def _of_address(server: ServerStatus, leader: str, peer: PeerView) -> list[str]:
    """Report if the leader has a wrong address for `server`, or can't connect to it. `peer` is that same server as the
    leader sees it."""
    address, connected = peer.server.raft_address, peer.server.status == "alive"
    text = f"{server.name} answers, but has no connection to the leader {leader}, which looks for it at {address}"
    if server.advertised not in ("", address):
        if connected:
            text = f"{server.name} advertises {server.advertised}, and the log has {address} for it"
        move = command_line("operator move-peer", server.name, server.advertised)
        return [f"{text}: if its raft_advertise is right, run `{move}`"]
    if connected:
        return []
    if server.listens not in ("", address):
        text += f": it listens at {server.listens}; if it has moved, set its raft_advertise"
    return [text]


def _of_links(said: Mapping[str, ServerStatus], leader: ServerStatus | None) -> dict[str, str]:
    """Describe the missing connections, and map each description to the server that isn't reached. While there is a
    leader, a missing connection between two other members that both answer doesn't count."""
    refused = {peer.server.name for peer in leader.peers if peer.refused} if leader else set()
    found: dict[tuple[str, str], list[str]] = {}
    for server in said.values():
        for peer in server.peers:
            ends = {server.name, peer.server.name}
            counts = leader is None or (not ends & refused and (leader.name in ends or peer.server.name not in said))
            if counts and peer.server.status != "alive" and (reason := peer.refused or peer.obstacle):
                found.setdefault((peer.server.name, reason), []).append(server.name)
    return {f"no connection from {' and '.join(names)} to {to}: {why}": to for (to, why), names in found.items()}


def _of_server(server: ServerStatus) -> list[str]:
    found = []
    if server.fault:
        found.append(f"{server.name} acknowledges nothing: {server.fault}")
    if server.snapshot_fault:
        found.append(f"{server.name} couldn't write its last snapshot: {server.snapshot_fault}")
    if (unapplied := server.commit_index - server.applied_index) > LAG:
        found.append(f"{server.name} has {unapplied} committed entries still to apply")
    if server.log_fault:
        found.append(f"the log of {server.name} can't be written to stderr as it comes: {server.log_fault}")
    if server.last_sync_seconds > SLOW_SYNC and server.last_sync_age < SLOW_SYNC_COUNTS:
        found.append(
            f"the disk of {server.name} is slow: its last sync took {format_duration(server.last_sync_seconds)}"
        )
    if server.renewal_fault:
        found.append(f"{server.name} can't renew its certificate: {server.renewal_fault}")
    is_looked_after = server.renews and not server.renewal_fault and not server.expiring_authority
    if server.certificate_days is not None and server.certificate_days < CERTIFICATE_DAYS and not is_looked_after:
        found.append(_of_certificate(server, server.certificate_days))
    if server.revoked_callers:
        found.append(
            f"{server.name} refused revoked certificates in the last hour, those of "
            f"{', '.join(server.revoked_callers)}: find out who uses them"
        )
    if server.schedule is not None and server.schedule.fault:
        found.append(f"{server.name} can't save or remove backups as its settings say: {server.schedule.fault}")
    if server.schedule is not None:
        found += [f"in {server.schedule.to}, {problem}" for problem in server.schedule.problems]
    found += _of_disk(server)
    return found


def _of_certificate(server: ServerStatus, days: float) -> str:
    left = f"is valid for {days:.0f} more days" if days > 0 else "has expired"
    if server.expiring_authority:
        return (
            f"the authority {server.expiring_authority}, on which the certificate of {server.name} depends, {left}: "
            "renew or replace that authority"
        )
    return f"the certificate of {server.name} {left}: renew it"


def _of_disk(server: ServerStatus) -> list[str]:
    found = []
    free, share = server.disk_free_bytes, LEAST_FREE_SHARE
    if free < LEAST_FREE or free < share * server.disk_bytes:
        of = f" of {server.disk_bytes >> 20}" if server.disk_bytes else ""
        found.append(f"the disk of {server.name} is nearly full: {free >> 20}{of} MiB are free")
    if server.disk_free_inodes < share * server.disk_inodes:
        found.append(
            f"the disk of {server.name} can have few more files: {server.disk_free_inodes} of "
            f"{server.disk_inodes} inodes are free"
        )
    if not server.has_reserve:
        found.append(f"{server.name} has no room in reserve for its log: make room on its disk")
    return found


def _of_peer(peer: PeerView) -> list[str]:
    name = peer.server.name
    if peer.refused:
        return [f"{name} is refused: {peer.refused}"]
    if peer.obstacle and peer.server.status == "alive":
        return [f"{name} needs a snapshot, and the leader's last try to send it failed: {peer.obstacle}"]
    if peer.snapshot_progress is not None:
        return [f"{name} is being sent a snapshot: {peer.snapshot_progress:.0%}"]
    if not peer.server.voter:
        return [f"{name} has no vote yet: it lacks {peer.lag} entries"]
    if peer.lag is not None and peer.lag > LAG:
        return [f"{name} is {peer.lag} log entries behind"]
    return []


def _sides(groups: Iterable[list[str]]) -> str:
    """Say which servers agree with each other, and what to do. Each group has the names of servers with one state."""
    largest, *others = sorted(map(sorted, groups), key=lambda names: (-len(names), names))
    sides = ", and another on ".join(" and ".join(names) for names in (largest, *others))
    if len(largest) == len(others[0]):  # Nothing says which of the states is the right one.
        return f"there is one state on {sides}; find the faulty server, and replace it"
    return f"there is one state on {sides}; stop and replace {' and '.join(sorted(chain(*others)))}"


def _differences(said: Mapping[str, ServerStatus]) -> list[str]:
    found = []
    by_index: dict[int, dict[str, list[str]]] = {}
    for server in said.values():
        by_index.setdefault(server.fsm_index, {}).setdefault(server.digest, []).append(server.name)
    for index, digests in by_index.items():
        if len(digests) > 1:
            found.append(f"the state at index {index} differs between the servers: {_sides(digests.values())}")
    versions = sorted({server.version for server in said.values()})
    if len(versions) > 1:
        found.append(f"the servers run different versions: {', '.join(versions)}")
    clusters = sorted({server.cluster_id for server in said.values()})
    if len(clusters) > 1:
        found.append(f"the servers say that they belong to different clusters: {', '.join(clusters)}")
    return found
