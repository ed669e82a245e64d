"""Volstore's own rules, each switched off: one line of the product is another one, and a seed that notices."""

import contextlib
import inspect
import textwrap
from collections.abc import Callable, Iterator
from typing import Any, NamedTuple

from volstore.hosts.csi import calls as driver_calls
from volstore.hosts.node.reconcile import observe, operations, transitions
from volstore.registry.api.attachments import endpoints as node_agents
from volstore.registry.core.attachments import claiming, fences, reports
from volstore.registry.core.attachments import operations as calls


class Mistake(NamedTuple):
    """`where` has `right` in its source once; `found`: the beginning of what the rules say then, within so many virtual
    `seconds` with faults, at the feature `level`."""

    where: Callable[..., Any]
    right: str
    wrong: str
    found: str
    seed: int
    seconds: float = 600.0
    level: int = 6


MISTAKES = {
    "a claim ends by its node's word": Mistake(
        calls.settle, "and not row.claims and not row.staged", "", "no detach before the node is done", 2
    ),
    "a report that comes late isn't believed": Mistake(
        reports.check_report, "command.work_index < host.reported_index", "False", "", 27
    ),
    "an outcome counts once": Mistake(
        calls.check_outcome, "call.state == rows.QUEUED and call.confirmed", "False", "", 14
    ),
    "an agent that was killed says so of its calls": Mistake(
        operations.Operations.disown, "in operations:", "in ():", "", 29
    ),
    "a volume is detached once it is unstaged": Mistake(
        calls.settle, "and not row.staged", "", "no detach before the node is done", 6
    ),
    "a call is another's once its lease is over": Mistake(
        calls.follow_time, "passed(state.log_time)", "passed(rows.NEVER - 1)", "one controller's call for a disk", 0
    ),
    "a detach after an uncertain attach is confirmed": Mistake(
        calls._succeed, "row.doubt and not call.confirmed", "False", "", 0
    ),
    "an attach without an answer may still be made": Mistake(
        calls._succeed, "max(again, row.attach_until)", "again", "one disk, one host", 13, 1200.0
    ),
    "a detach that finds nothing has detached nothing": Mistake(
        calls._succeeded, "not strict", "True", "one disk, one host", 53, level=9
    ),
    "other nodes' attachments are in the way": Mistake(
        claiming._in_the_way,
        "if volume.access_mode in SINGLE_NODE_MODES or other.access_mode in SINGLE_NODE_MODES:",
        "if False:",
        "one disk, one host",
        1,
    ),
    "a fence revokes what the node had": Mistake(fences.fence, "revoked=(*host.revoked, *notes)", "revoked=()", "", 32),
    "an agent that was killed doubts its last call": Mistake(
        transitions.loaded, "began = progress.phase == STARTED", "began = False", "", 13
    ),
    "what a driver may be mounting is here": Mistake(
        observe._attachment, "coming or (", "(", "one disk, one host", 14, 1200.0
    ),
    "secrets go with every call": Mistake(
        node_agents._secrets, "return volume.secrets if", "return {} if", "secrets go", 0
    ),
    "a driver's words are shown without secrets": Mistake(
        driver_calls.shown, "text.replace(secret", "text.replace(secret * 2", "no secret is written down", 0
    ),
}


@contextlib.contextmanager
def made(mistake: Mistake) -> Iterator[None]:
    """Within this context the function is wrong for all its callers, under any name."""
    function: Any = mistake.where
    source = textwrap.dedent(inspect.getsource(function))
    assert source.count(mistake.right) == 1, f"{function.__qualname__} doesn't have it once: {mistake.right}"
    names: dict[str, Any] = {}
    exec(
        source.replace(mistake.right, mistake.wrong),
        function.__globals__,
        names,
    )
    before = function.__code__
    function.__code__ = names[function.__name__].__code__
    try:
        yield
    finally:
        function.__code__ = before
