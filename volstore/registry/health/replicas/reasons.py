"""Says in words why a copy isn't simply current."""

from volstore.common.text import shortened
from volstore.protocol.replicas import DISK_FAILED, DISK_LOST, NEEDS_RESET, SPLIT_BRAIN, STUCK
from volstore.registry.core.replicas import condition
from volstore.registry.core.replicas.condition import Condition

REASONS = {
    condition.HOST_DOWN: "its host is down",
    condition.FENCED: "its host is fenced",
    condition.REMOVED: "its host has left the cluster",
    condition.IN_DOUBT: "the registry was restored or recovered, and doesn't know yet which copy is newer",
    condition.STARTING: "its host hasn't started it yet",
    condition.UNCONNECTED: "it isn't connected to the other copy",
    condition.WAITING: "it waits for the other copy, which may have newer writes",
    condition.OLD: "it lacks writes, and so does the other copy",
    condition.FROZEN: "it holds all reads and writes",
    DISK_FAILED: "its storage has failed or is full",
    DISK_LOST: "its host's storage doesn't have it any more",
    SPLIT_BRAIN: "each copy has writes that the other lacks",
    NEEDS_RESET: "its host must give the volume up, but the kernel there still uses it",
    STUCK: "a step on its host keeps failing",
}
_LONGEST_DETAIL = 300


def _without_half_command(detail: str) -> str:
    """Shorten a host's text. A command that doesn't fit is left out, because half of a command may do harm."""
    text = shortened(detail, _LONGEST_DETAIL)
    return f"{text.rpartition('`')[0]}…" if text.count("`") % 2 else text


def short_reason_of(one: Condition) -> str:
    return "its host's node agent is stopped" if one.lacks_agent else REASONS.get(one.cause, "")


def reason_of(one: Condition) -> str:
    detail = one.seen.detail if one.seen is not None and one.cause and one.cause == one.fault else ""
    return short_reason_of(one) + (f" ({_without_half_command(detail)})" if detail else "")
