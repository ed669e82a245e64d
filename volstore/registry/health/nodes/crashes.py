"""Tells the owner of hosts that have ended without a shutdown, because such a host comes back as if nothing had
happened, and a disk that fails now and then would stay in use."""

from collections.abc import Iterator, Mapping
from datetime import UTC, datetime

from volstore.common.text import shortened
from volstore.protocol.crashes import CRASH_REASON, CRASHED_AT, DAMAGED, TROUBLE
from volstore.protocol.replicas import RESETS
from volstore.registry.core.nodes.naming import host_name
from volstore.registry.core.nodes.rows import reported
from volstore.registry.core.state import State
from volstore.registry.health.problem import NOTICE, Problem, declare

DAYS = 7
HOST_CRASHED = declare(
    "host-crashed",
    NOTICE,
    f"A host has ended without a shutdown in the last {DAYS} days. This notice also sends one notification.",
    "If you don't know why, check that host's disks and power before you move a service there.",
)


def with_reason(before: Mapping[str, str], now: Mapping[str, str]) -> dict[str, str]:
    """Return a node's new attributes, with the reason of its crash. Only the servers can remember that reason, because
    the host's disk had failed."""
    is_known = before.get(CRASHED_AT) == now.get(CRASHED_AT)
    reason = before.get(CRASH_REASON if is_known else TROUBLE) if CRASHED_AT in now else None
    return {**now, CRASH_REASON: reason} if reason else dict(now)


def of_crashed_hosts(state: State, now: int) -> Iterator[Problem]:
    for node in state.nodes():
        attributes = reported(node).attributes
        said = attributes.get(CRASHED_AT, "")
        # The host's clock may differ from this clock in both directions.
        if said.isdecimal() and len(said) < 12 and abs(now / 1e9 - int(said)) < DAYS * 86_400:
            back = f"{datetime.fromtimestamp(int(said), UTC):%Y-%m-%d %H:%M} UTC"
            text = f"host {host_name(state, node.id)} ended without a shutdown{_why(attributes)}. It was back at {back}"
            yield Problem(HOST_CRASHED, text, node.id, subject=f"{node.id}/{said}")


def _why(attributes: Mapping[str, str]) -> str:
    if reason := attributes.get(CRASH_REASON):
        return f". Just before that, {shortened(reason, 200)}"
    if DAMAGED in attributes:
        return ". An error of its file system may have ended it"
    if attributes.get(RESETS) == "true":
        return ". It may have lost power, or have reset itself because its disk failed"
    return ""
