"""Finds what keeps notifications from reaching the owner."""

from collections.abc import Iterator, Sequence

from volstore.registry.core.state import State
from volstore.registry.health.problem import NOTICE, PROBLEM, Problem, declare
from volstore.registry.health.servers.status import ServerStatus

DELIVERY_FAILS = declare(
    "notify-fails",
    PROBLEM,
    "A notification or a sign of life can't be delivered.",
    "The servers try again every minute. Mend the receiver, and check it with `volstore notify test`.",
)
INHERITED = declare(
    "notify-inherited",
    PROBLEM,
    "The URLs for notifications came with a restore, and aren't used.",
    "If this cluster replaces the backup's, run `volstore notify setup`, and otherwise `volstore notify off`.",
)
ONE_SENDER = declare(
    "notify-one-sender",
    NOTICE,
    "Only one server can send notifications.",
    "Run `volstore notify setup --program FILE` on the other servers too.",
)
NOT_SET_UP = declare(
    "no-notifications",
    NOTICE,
    "A cluster has services, and sends no notifications.",
    "Run `volstore notify setup URL`. If something else watches the cluster, run `volstore notify off`.",
)


def of_notifications(state: State, servers: Sequence[ServerStatus]) -> Iterator[Problem]:
    receivers = state.notifications.receivers
    if receivers.off:
        return
    if receivers.inherited:
        yield Problem(INHERITED, "the URLs for notifications came with a restored backup, and get nothing yet")
    for server in servers:
        for channel, fault in server.notify_faults.items():
            yield Problem(DELIVERY_FAILS, f"the {channel} fails on the server {server.name}: {fault}", subject=channel)
    senders = [server.name for server in servers if server.notify_program]
    if servers and not (senders or receivers.url) and next(iter(state.standbys.queues()), None):
        yield Problem(NOT_SET_UP, "no notifications are set up, so nobody would hear that a service has failed")
    if len(senders) == 1 < len(servers) and not receivers.url:
        yield Problem(ONE_SENDER, f"only the server {senders[0]} can notify you, so nobody would report its death")
