"""Finds the problems of a cluster with several sites, and of the servers that a takeover has left behind."""

from collections.abc import Iterator, Sequence

from volstore.common.quorum import majority
from volstore.common.text import command_line, printable
from volstore.common.units import format_duration
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare
from volstore.registry.health.servers.problems import WAY_BACK, Report
from volstore.registry.health.servers.status import FormerView, PeerView, ServerStatus

FORMER_SERVER = declare(
    "former-server", PROBLEM, "A server that a takeover or a recovery has left behind runs, or wasn't reached.", IN_TEXT
)
SITE_HAS_MAJORITY = declare(
    "site-has-majority",
    NOTICE,
    "The cluster has several sites, and the loss of one of them would end its majority.",
    "If that site is lost, run `volstore operator promote` on a server of another site.",
)


def of_sites(asked: ServerStatus | None, reports: Sequence[Report]) -> Iterator[Problem]:
    if asked is None or asked.stopped_by is not None:
        return
    servers = [asked, *(report.status for report in reports if report.status is not None)]
    yield from _of_former(asked, servers)
    # Only the leader knows the lags.
    peers = next((server for server in servers if server.role == "leader"), asked).peers
    sites = sorted({peer.server.site for peer in peers} - {""})
    voters = [peer.server for peer in peers if peer.server.voter]
    for site in sites if len(sites) > 1 else ():
        if sum(voter.site != site for voter in voters) < majority(len(voters)):
            text = f"the loss of the site {site} would end the majority{_at_stake(peers, site)}"
            yield Problem(SITE_HAS_MAJORITY, printable(text), subject=site)


def _at_stake(peers: Sequence[PeerView], site: str) -> str:
    lags = [peer.lag_seconds for peer in peers if peer.server.site != site and peer.lag_seconds is not None]
    if not lags:
        return ""
    lost = f"the writes of the last {format_duration(round(min(lags), 3))}" if min(lags) >= 0.001 else "no write"
    return f", and a takeover would lose {lost} at this moment"


def _of_former(asked: ServerStatus, servers: Sequence[ServerStatus]) -> Iterator[Problem]:
    """A former server may reach only some of the members, so the member that knows most speaks."""
    same = [server for server in servers if server.cluster_id == asked.cluster_id]
    members = {(peer.server.name, peer.server.raft_address) for peer in asked.peers}
    # A host that several takeovers have left behind is a former server once for each of its disks.
    for host in dict.fromkeys((one.name, one.address) for one in asked.former):
        views = (one for server in same for one in server.former if (one.name, one.address) == host)
        former = max(views, key=lambda one: (one.retired, one.answers, bool(one.obstacle)))
        if former.retired and host in members:
            continue  # The host has come back with a new disk since that answer.
        if text := _about(former, is_rehearsal=asked.may_be_rehearsal):
            yield Problem(FORMER_SERVER, printable(text), subject=former.name)


def _about(former: FormerView, *, is_rehearsal: bool) -> str:
    name, remove = former.name, command_line("server remove", former.name)
    if former.retired:
        return f"the former server {name} runs, and is retired. {WAY_BACK.format(name)}"
    if former.answers and is_rehearsal:
        return (
            f"the former server {name} runs again, and this cluster retires it only once it is resumed. To keep this "
            "cluster, stop the former servers, and then run `volstore operator failover resume --after-restore`. To "
            "keep "
            'the former cluster, treat the disks of this one as lost, as in "A lost disk" in docs/setups/recovery.md'
        )
    if former.answers:
        return (
            f"the former server {name} runs, and hasn't retired, so two clusters may serve. If {name} runs release "
            f"0.8, stop it or upgrade it at once, because only later releases retire. Otherwise, if this lasts, {name} "
            f"knows none of this cluster's disks: stop {name}, and run `{remove}` here"
        )
    if former.settled or is_rehearsal:
        return ""
    return (
        f"the former server {name} hasn't been reached{f' ({former.obstacle})' if former.obstacle else ''}, so it "
        "doesn't know yet that it is retired. It retires as soon as it reaches this cluster. If it is gone for good, "
        f"run `{remove}`"
    )
