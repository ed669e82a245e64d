"""Replaces one command of a story by an extreme one, and then does all that a server does with the resulting state."""

from functools import partial
from types import SimpleNamespace
from typing import NamedTuple
from urllib.parse import quote

from msgspec.structs import replace

from tests.registry.core.machine import fsm_at
from tests.registry.http.routes import API
from volstore.registry.api.attachments import storage, usage
from volstore.registry.api.events import lines
from volstore.registry.api.health import metrics
from volstore.registry.core import codec
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.schedules.commands import RunSchedules
from volstore.registry.core.store.outcomes import decode_outcome
from volstore.registry.core.volume_backups.commands import RunBackups
from volstore.registry.health import checks
from volstore.registry.http.errors import ApiError
from volstore.registry.server.leader import duties, timekeeping
from volstore.registry.server.leader.fencing import FencePlanner
from volstore.registry.server.proposals import encode_checked

FOLLOWING = 20
"""So many of the story's next commands follow an extreme command."""
HOUR = 3600 * 10**9
READS = [route.path for route in API if "GET" in route.endpoints]


class Step(NamedTuple):
    """A command of a story, the snapshot from before it, and the log's entries after it."""

    before: list[bytes]
    stamped: codec.Stamped
    is_accepted: bool
    following: list[bytes]


async def steps_of(tell):
    machine, steps = fsm_at(), []

    async def propose(entry, deadline):
        for step in steps[-FOLLOWING:]:
            step.following.append(entry)
        before, result = list(machine.capture().chunks()), machine.apply(entry)
        steps.append(Step(before, codec.decode(entry), decode_outcome(result).status == 200, []))
        return SimpleNamespace(result=result)

    async def snapshot_now():
        """This log has no disk."""

    await tell(SimpleNamespace(propose=propose, snapshot_now=snapshot_now), machine)
    return steps


def begin(api, step):
    api.registry._machine.load(step.before)()


def send(api, step, command):
    """Propose the command in the step's place, and return whether it was accepted."""
    try:
        entry = encode_checked(replace(step.stamped, command=command))
    except ApiError:
        return False
    return decode_outcome(api.registry._machine.apply(entry)).status == 200


def go_on(api, step):
    """Apply the next commands, let time pass under a leader, and restart from a snapshot."""
    registry = api.registry
    observe(registry)
    for number in range(registry.events.first, registry.events.end):
        lines.render(registry.events, registry.events.entry(number), registry.state)
    for entry in step.following:
        registry._machine.apply(entry)
    for leap in (HOUR, 1000 * HOUR):
        registry.state.log_time += leap
        timekeeping.is_due(registry.state, HOUR, HOUR)
        fence = FencePlanner(registry.heartbeats, tuple).next_command(registry.state, registry.state.log_time)
        sweep = duties.steps(registry.state, 1, running=True)
        for command in (AdvanceTime(registry.state.log_time, 1), RunSchedules(), RunBackups(), fence, *sweep):
            if command is not None:
                registry._machine.apply(encode_checked(replace(step.stamped, command=command)))
    observe(registry)
    digest = registry.state.digest()
    registry.restore()
    assert registry.state.digest() == digest


def observe(registry):
    """Run every check of health, and return the metrics."""
    state = registry.state
    return [
        *metrics.families(checks.Seen(state, registry.usage, registry.storage)),
        *usage.families(registry.usage, state, named=True),
        *storage.families(registry.storage, state, named=True),
    ]


async def read_all(api):
    """Read every list, and every route of the volume, node and so on that changed last."""
    state = api.registry.state
    last = partial(max, default=None, key=lambda row: row.modify_index)
    rows = {
        "volume": last(state.oldest_volumes()),
        "node": last(state.nodes()),
        "plugin": last(state.plugins()),
        "allocation": last(state.allocations()),
    }
    for route in READS:
        row = rows.get(route.split("/")[2]) if "{id}" in route else None
        path = route.replace("{id}", quote(row.id[:256], safe="")) if row else route
        if "{" not in path:
            query = "?type=csi" if path in ("/v1/volumes", "/v1/plugins") else ""
            query = f"?namespace={quote(row.namespace)}" if hasattr(row, "namespace") else query
            async with api.request("GET", path + query) as answer:
                assert answer.status != 500, path
                await answer.read()
