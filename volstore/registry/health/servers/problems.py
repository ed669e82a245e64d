"""Judges a cluster's health from the status of each member, and describes each problem in words.

No single server can do that from its own state: only the others see that they can't reach a member, and only the member
itself knows that its disk is full.
"""

from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import chain

from msgspec import Struct

from volstore.common.quorum import majority
from volstore.common.text import command_line
from volstore.common.units import format_duration
from volstore.protocol.phrases import ADD_AGAIN
from volstore.registry.health.problem import PROBLEM, Problem, declare
from volstore.registry.health.servers import safeguards
from volstore.registry.health.servers.status import OtherCluster, PeerView, ServerStatus

SERVER = declare(
    "server",
    PROBLEM,
    "A server, its certificate or its registry backups need attention.",
    "For more, see the log of the server's container, or `journalctl -u volstore` on {server}.",
)
NO_LEADER = "no-leader"
"""The subject of the problem that no server leads."""
_SILENT = "/silent"
"""All problems that follow from a server's silence have its name and this ending as their subject."""

_IF_GONE = (
    ". Start the other servers. If they are gone, or their site is down, run `volstore operator promote` on a "
    "remaining "
    'server, as in "A lost majority" in docs/setups/recovery.md'
)
WAY_BACK = (
    "On {}, `volstore operator diff takeover` lists the writes that only it has, and `volstore setup server --learner` "
    "makes it a learner of the successor"
)
_ADD_ONE = (
    ". To add a server, run `volstore setup token create --role server`, which prints the line for the new server. For "
    'pods and for clusters without join tokens, see "A lost disk" in docs/setups/recovery.md'
)
_MAKE_ROOM = ". Make room, but delete no file in the server's data directory"

LAG = 1000
"""A member that lacks more log entries than this is reported as lagging."""
LEARNER_LAG = 10.0
"""A learner is reported if a takeover would lose the writes of more seconds than this."""
SLOW_SYNC, SLOW_SYNCS = 0.1, 5
"""A disk counts as slow if SLOW_SYNCS syncs in a row each took more than SLOW_SYNC seconds."""
SLOW_SYNC_COUNTS = 15.0
"""A slow disk counts as a problem for so many seconds. Without that limit it would count for ever in an idle cluster,
where no later sync follows."""
CERTIFICATE_DAYS = 30
"""A certificate is reported if it expires within so many days."""
LEAST_FREE = 1 << 30
LEAST_FREE_SHARE = 0.1
"""A disk counts as nearly full if its free bytes, or the free share of its bytes or inodes, are below these values."""


class Report(Struct, frozen=True):
    """A member's status, or the reason why the member didn't give it. `refuses` says that it answered with an error."""

    name: str
    status: ServerStatus | None
    why: str = ""
    refuses: bool = False


class ClusterHealth(Struct, frozen=True):
    """The verdict on a cluster. `tolerance` says how many more voters may fail before writes stop. `problems` is empty
    in a healthy cluster."""

    healthy: bool
    tolerance: int
    problems: tuple[Problem, ...]


def judge(asked: ServerStatus, reports: Sequence[Report]) -> ClusterHealth:
    """Judge the cluster. `asked` is the status of the server that got the request. `reports` also has the members that
    didn't answer. A member without a report is taken to work."""
    if not asked.peers:
        return _verdict(0, [(f"{asked.name}/member", f"{asked.name} {waiting(asked)}"), *_of_server(asked)])
    if asked.stopped_by is not None:  # The usual advice for a cluster without a leader would do harm here.
        return _verdict(0, [(f"{asked.name}/stopped", _stopped(asked.name, asked.stopped_by))])
    found: list[tuple[str, str]] = []
    voters = [peer.server.name for peer in asked.peers if peer.server.voter]
    said = {report.name: report.status for report in reports if report.status is not None}
    silent = {report.name for report in reports if report.status is None and not report.refuses}

    def about(name: str, what: str) -> str:
        return name + _SILENT if name in silent else f"{name}/{what}"

    quorum = majority(len(voters))
    leaders = (server for server in said.values() if server.role == "leader")
    leader = max(leaders, key=lambda server: server.term, default=None)
    is_led = leader is not None or asked.leader in set(voters) - said.keys() - silent
    cut_off = {peer.server.name for peer in leader.peers if peer.server.status != "alive"} if leader else set()
    able = set(voters) - silent - cut_off - {name for name, server in said.items() if server.fault}
    tolerance = len(able) - quorum
    if not is_led:
        text = f"no server leads: {len(able)} of {len(voters)} voters can be asked, {quorum} are needed"
        found.append((NO_LEADER, text + (_IF_GONE if len(voters) - len(silent & set(voters)) < quorum else "")))
    for report in reports:
        if report.refuses:
            found.append((f"{report.name}/status", f"{report.name} is running, but its state is unknown: {report.why}"))
        elif report.status is None:
            found.append((report.name + _SILENT, f"{report.name} does not answer: {report.why}"))
        else:
            found += _of_server(report.status)
    if leader is not None:
        for peer in leader.peers:
            name = peer.server.name
            found += [(about(name, "member"), text) for text in _of_peer(peer)]
            if name in said and not peer.refused and len(leader.peers) > 1:
                found += [(about(name, "link"), text) for text in _of_address(said[name], leader.name, peer)]
    found += [(about(name, "link"), text) for text, name in _of_links(said, leader).items()]
    found += _differences(said)
    found += _of_trust(said.values())
    found += safeguards.differences(said.values())
    if tolerance <= 0 and len(voters) > 1 and is_led:
        text = f"no other voter may be lost: {len(able)} of {len(voters)} can be asked, {quorum} are needed"
        text += _ADD_ONE if len(able) == len(voters) else ""
        found.append((next((name + _SILENT for name in voters if name in silent), "no-spare"), text))
    return _verdict(max(tolerance, 0), found)


def _stopped(name: str, other: OtherCluster) -> str:
    cluster = f"the cluster of {' and '.join(other.servers)}"
    if other.is_rival:
        return (
            f"{name} answers no requests, because {cluster} has taken over too, and only one of the two can stay. Run "
            "`volstore operator promote --override` on a server of the cluster that is to stay, which retires the other"
        )
    return f"{name} is retired and answers no requests, because {cluster} has taken over. {WAY_BACK.format(name)}"


def _verdict(tolerance: int, found: Sequence[tuple[str, str]]) -> ClusterHealth:
    """`found` has the subject and the text of each problem. If a problem is about a single server, its subject begins
    with that server's name and a slash."""
    problems = tuple(
        Problem(SERVER, _with_manual(text), subject=subject, server=subject.rpartition("/")[0])
        for subject, text in found
    )
    return ClusterHealth(not found, tolerance, problems)


def _with_manual(text: str) -> str:
    """The commands that replace a server depend on how it was installed, so only the manual can give them."""
    return (
        f'{text}. For the commands, see "A lost disk" in docs/setups/recovery.md' if text.endswith(ADD_AGAIN) else text
    )


def silent_server(problem: Problem) -> str:
    """Return the name of the server from whose silence the problem follows, or ""."""
    return problem.subject.removesuffix(_SILENT) if problem.kind == SERVER and problem.subject.endswith(_SILENT) else ""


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


def _of_trust(servers: Collection[ServerStatus]) -> Iterator[tuple[str, str]]:
    """Name each server that was missed in a change of the authority. Its open connections go on, so nothing else would
    show that before the next restart."""
    for server in (one for one in servers if one.authorities):
        if strangers := sorted(one.name for one in servers if one.authority not in ("", *server.authorities)):
            yield (
                f"{server.name}/authority",
                f"{server.name} doesn't trust the authority of {' and '.join(strangers)}, so their next connection "
                f"will fail: append that authority to the tls_ca_file of {server.name}, and reload that server",
            )


def _of_server(server: ServerStatus) -> list[tuple[str, str]]:
    return [(f"{server.name}/{what}", text) for what, text in _own_troubles(server)]


def _own_troubles(server: ServerStatus) -> Iterator[tuple[str, str]]:
    """Yield a word that tells each trouble from the server's other troubles, and its text."""
    if server.fault:
        yield "fault", f"{server.name} acknowledges nothing: {server.fault}"
    if server.snapshot_fault:
        yield "snapshot", f"{server.name} couldn't write its last snapshot: {server.snapshot_fault}"
    if (unapplied := server.commit_index - server.applied_index) > LAG:
        yield "applying", f"{server.name} has {unapplied} committed entries still to apply"
    if server.log_fault:
        yield "log", f"the log of {server.name} can't be written to stderr as it comes: {server.log_fault}"
    if server.slow_syncs >= SLOW_SYNCS and server.last_sync_age < SLOW_SYNC_COUNTS:
        yield (
            "slow-disk",
            f"the disk of {server.name} is slow: its last sync took {format_duration(server.last_sync_seconds)}",
        )
    if server.reload_fault:
        yield (
            "reload",
            f"{server.name} has refused new settings: {server.reload_fault}. It goes on with its earlier settings. "
            f"Mend the new ones, and run `systemctl reload volstore` on {server.name}, or restart that server",
        )
    if server.renewal_fault:
        yield "renewal", f"{server.name} can't renew its certificate: {server.renewal_fault}"
    is_looked_after = server.renews and not server.renewal_fault and not server.expiring_authority
    if server.certificate_days is not None and server.certificate_days < CERTIFICATE_DAYS and not is_looked_after:
        yield "certificate", _of_certificate(server, server.certificate_days)
    if server.revoked_callers:
        yield (
            "revoked",
            f"{server.name} refused revoked certificates in the last hour, those of "
            f"{', '.join(server.revoked_callers)}: find out who uses them",
        )
    if server.schedule is not None and server.schedule.fault:
        yield "backups", f"{server.name} can't save or remove backups as its settings say: {server.schedule.fault}"
    if server.schedule is not None:
        yield from (("old-backups", f"in {server.schedule.to}, {problem}") for problem in server.schedule.problems)
    yield from (("full-disk", text) for text in _of_disk(server))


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
        found.append(f"the disk of {server.name} is nearly full: {free >> 20}{of} MiB are free{_MAKE_ROOM}")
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
    if peer.server.learner:
        lag = peer.lag_seconds or 0.0
        late = f"the learner {name} is {format_duration(round(lag))} behind, so a takeover would lose those writes"
        return [late] if lag > LEARNER_LAG else []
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


def _differences(said: Mapping[str, ServerStatus]) -> Iterator[tuple[str, str]]:
    by_index: dict[int, dict[str, list[str]]] = {}
    for server in said.values():
        by_index.setdefault(server.fsm_index, {}).setdefault(server.digest, []).append(server.name)
    for index, digests in by_index.items():
        if len(digests) > 1:
            yield "states", f"the state at index {index} differs between the servers: {_sides(digests.values())}"
    versions = sorted({server.version for server in said.values()})
    if len(versions) > 1:
        yield "versions", f"the servers run different versions: {', '.join(versions)}"
    clusters = sorted({server.cluster_id for server in said.values()})
    if len(clusters) > 1:
        yield "clusters", f"the servers say that they belong to different clusters: {', '.join(clusters)}"
