"""Describes a cluster's problems in words, from the state of each member."""

from __future__ import annotations

from collections.abc import Mapping, Sequence

from msgspec import Struct

from volstore.api.operator.cluster_admin import NodeView, PeerView
from volstore.common.quorum import majority
from volstore.common.text import command_line
from volstore.common.units import format_duration

LAG = 1000
"""Log entries that a member may lack before it is a problem."""
SLOW_SYNC = 0.1
"""Seconds of a sync from which a disk counts as slow."""
SLOW_SYNC_COUNTS = 15.0
"""Seconds for which a slow sync is a problem. In an idle cluster no later sync would take its place."""
CERTIFICATE_DAYS = 30
"""A certificate that expires within fewer days is a problem."""
LEAST_FREE = 1 << 30
LEAST_FREE_SHARE = 0.1
"""A disk is nearly full with fewer free bytes than this, or with a smaller share of its bytes or inodes free."""


class Report(Struct, frozen=True):
    """The answer of one member, or the reason why there is none."""

    name: str
    node: NodeView | None
    why: str = ""


class ClusterHealth(Struct, frozen=True):
    """`tolerance`: how many more voters may fail before writes stop. `problems` is empty in a healthy cluster."""

    healthy: bool
    tolerance: int
    problems: tuple[str, ...]


def judge(asked: NodeView, reports: Sequence[Report]) -> ClusterHealth:
    """`asked` is the node that got the request. `reports` has one for each member, also for those without an answer."""
    if not asked.peers:
        return ClusterHealth(False, 0, (f"{asked.name} {waiting(asked)}", *_of_node(asked)))
    problems: list[str] = []
    voters = [peer.server for peer in asked.peers if peer.server.voter]
    said = {report.name: report.node for report in reports if report.node is not None}
    quorum = majority(len(voters))
    leader = next((node for node in said.values() if node.role == "leader"), None)
    cut_off = {peer.server.name for peer in leader.peers if peer.server.status != "alive"} if leader else set()
    able = [name for name in (server.name for server in voters) if name in said and not said[name].fault]
    able = [name for name in able if name not in cut_off]
    tolerance = len(able) - quorum
    if leader is None:
        problems.append(f"no node leads: {len(able)} of {len(voters)} voters can be asked, {quorum} are needed")
    for report in reports:
        if report.node is None:
            problems.append(f"{report.name} does not answer: {report.why}")
        else:
            problems += _of_node(report.node)
    if leader is not None:
        for peer in leader.peers:
            problems += _of_peer(peer)
            if peer.server.name in said and not peer.refused and len(leader.peers) > 1:
                problems += _of_address(said[peer.server.name], leader.name, peer)
    problems += _of_links(said, leader)
    problems += _differences(said)
    if tolerance <= 0 and len(voters) > 1 and leader is not None:
        problems.append(f"no other voter may be lost: {len(able)} of {len(voters)} can be asked, {quorum} are needed")
    return ClusterHealth(not problems, max(tolerance, 0), tuple(problems))


def waiting(node: NodeView) -> str:
    """The state of a node without members, as a sentence without its subject."""
    return "waits to be added to the cluster" + (f": {node.join_waits}" if node.join_waits else "")


def _of_address(node: NodeView, leader: str, peer: PeerView) -> list[str]:
    """`peer` is `node` as the leader sees it."""
    address, connected = peer.server.raft_address, peer.server.status == "alive"
    text = f"{node.name} answers, but has no connection to the leader {leader}, which looks for it at {address}"
    if node.advertised not in ("", address):
        if connected:
            text = f"{node.name} advertises {node.advertised}, and the log has {address} for it"
        move = command_line("operator move-peer", node.name, node.advertised)
        return [f"{text}: if its raft_advertise is right, run `{move}`"]
    if connected:
        return []
    if node.listens not in ("", address):
        text += f": it listens at {node.listens}; if it has moved, set its raft_advertise"
    return [text]


def _of_links(said: Mapping[str, NodeView], leader: NodeView | None) -> list[str]:
    """Why connections are missing. While a node leads, those between two other members that answer don't count."""
    refused = {peer.server.name for peer in leader.peers if peer.refused} if leader else set()
    found: dict[tuple[str, str], list[str]] = {}
    for node in said.values():
        for peer in node.peers:
            ends = {node.name, peer.server.name}
            counts = leader is None or (not ends & refused and (leader.name in ends or peer.server.name not in said))
            if counts and peer.server.status != "alive" and (reason := peer.refused or peer.obstacle):
                found.setdefault((peer.server.name, reason), []).append(node.name)
    return [f"no connection from {' and '.join(names)} to {to}: {reason}" for (to, reason), names in found.items()]


def _of_node(node: NodeView) -> list[str]:
    found = []
    if node.fault:
        found.append(f"{node.name} acknowledges nothing: {node.fault}")
    if node.snapshot_fault:
        found.append(f"{node.name} couldn't write its last snapshot: {node.snapshot_fault}")
    if (unapplied := node.commit_index - node.applied_index) > LAG:
        found.append(f"{node.name} has {unapplied} committed entries still to apply")
    if node.log_fault:
        found.append(f"the log of {node.name} can't be written to stderr as it comes: {node.log_fault}")
    if node.last_sync_seconds > SLOW_SYNC and node.last_sync_age < SLOW_SYNC_COUNTS:
        found.append(f"the disk of {node.name} is slow: its last sync took {format_duration(node.last_sync_seconds)}")
    if node.certificate_days is not None and node.certificate_days < CERTIFICATE_DAYS:
        found.append(_of_certificate(node, node.certificate_days))
    if node.revoked_callers:
        found.append(
            f"{node.name} refused revoked certificates in the last hour, those of {', '.join(node.revoked_callers)}: "
            "find out who uses them"
        )
    if node.schedule is not None and node.schedule.fault:
        found.append(f"{node.name} can't save or remove backups as its settings say: {node.schedule.fault}")
    if node.schedule is not None:
        found += [f"in {node.schedule.to}, {problem}" for problem in node.schedule.problems]
    found += _of_disk(node)
    return found


def _of_certificate(node: NodeView, days: float) -> str:
    left = f"is valid for {days:.0f} more days" if days > 0 else "has expired"
    if node.expiring_authority:
        return (
            f"the authority {node.expiring_authority}, on which the certificate of {node.name} depends, {left}: "
            "renew or replace that authority"
        )
    return f"the certificate of {node.name} {left}: renew it"


def _of_disk(node: NodeView) -> list[str]:
    found = []
    free, share = node.disk_free_bytes, LEAST_FREE_SHARE
    if free < LEAST_FREE or free < share * node.disk_bytes:
        of = f" of {node.disk_bytes >> 20}" if node.disk_bytes else ""
        found.append(f"the disk of {node.name} is nearly full: {free >> 20}{of} MiB are free")
    if node.disk_free_inodes < share * node.disk_inodes:
        found.append(
            f"the disk of {node.name} can have few more files: {node.disk_free_inodes} of {node.disk_inodes} inodes "
            "are free"
        )
    if not node.has_reserve:
        found.append(f"{node.name} has no room in reserve for its log: make room on its disk")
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


def _differences(said: Mapping[str, NodeView]) -> list[str]:
    found = []
    by_index: dict[int, dict[str, list[str]]] = {}
    for node in said.values():
        by_index.setdefault(node.fsm_index, {}).setdefault(node.digest, []).append(node.name)
    for index, digests in by_index.items():
        if len(digests) > 1:
            sides = " from ".join(" and ".join(sorted(names)) for names in digests.values())
            found.append(f"the state at index {index} of {sides} differs: stop the one that is alone, and replace it")
    versions = sorted({node.version for node in said.values()})
    if len(versions) > 1:
        found.append(f"the nodes run different versions: {', '.join(versions)}")
    clusters = sorted({node.cluster_id for node in said.values()})
    if len(clusters) > 1:
        found.append(f"the nodes say that they belong to different clusters: {', '.join(clusters)}")
    return found
