"""Detects plugins that come and go. That needs a clock and a memory of the recent past, which the state lacks."""

import time
from collections import deque
from collections.abc import Callable, Iterable, Iterator, Mapping

from volstore.protocol.plugin_properties import AGENT_PID
from volstore.registry.core.events import Event, NodeChanged
from volstore.registry.core.nodes.rows import Fingerprint, Node, reported
from volstore.registry.core.state import State
from volstore.registry.health.problem import PROBLEM, Problem, declare
from volstore.registry.health.wording import for_people

PLUGIN_FLAPS = declare(
    "plugin-flaps", PROBLEM, "A plugin was lost three times in ten minutes.", "Read the plugin's log on that node."
)
WINDOW_SECONDS = 600.0
LOSSES = 3
"""A plugin that loses its health so many times within the window counts as flapping."""
_MOST = 10_000
"""At most so many instances of plugins are remembered. Beyond that, the instance that was lost longest ago is
forgotten."""


class Flapping:
    """Detects plugins that keep losing their health, since this server started. `clock` is monotonic and counts
    seconds. `losses` is the total of all losses."""

    def __init__(self, clock: Callable[[], float] = time.monotonic) -> None:
        self.losses = 0
        self._clock = clock
        self._lately: dict[tuple[str, str], deque[float]] = {}

    def follow(self, events: Iterable[Event]) -> None:
        for event in events:
            if isinstance(event, NodeChanged) and event.old is not None and event.new is not None:
                self._compare(event.old, event.new)
                if reported(event.old).attributes.get(AGENT_PID) != reported(event.new).attributes.get(AGENT_PID):
                    self._forget(event.old)

    def _forget(self, node: Node) -> None:
        """The count begins again with the node agent, which a setup and an upgrade restart together with the
        plugins."""
        for plugin_id in (*node.node_plugins, *node.controller_plugins):
            self._lately.pop((node.id, plugin_id), None)

    def _compare(self, old: Node, new: Node) -> None:
        """Note the plugins that were healthy in the old node and are unhealthy in the new one. A plugin that is missing
        from a report doesn't count, because it was removed on purpose."""
        if old.controller_plugins is new.controller_plugins and old.node_plugins is new.node_plugins:
            return
        lost = _lost(old.node_plugins, new.node_plugins) | _lost(old.controller_plugins, new.controller_plugins)
        for plugin_id in sorted(lost):
            self.losses += 1
            # Move the entry to the end, so that the first entry is always the instance that was lost longest ago.
            times = self._lately.pop((new.id, plugin_id), None) or deque(maxlen=LOSSES)
            times.append(self._clock())
            self._lately[new.id, plugin_id] = times
            if len(self._lately) > _MOST:
                del self._lately[next(iter(self._lately))]

    def problems(self, state: State) -> Iterator[Problem]:
        """Yield a problem for each flapping plugin."""
        since = self._clock() - WINDOW_SECONDS
        for (node_id, plugin_id), times in self._lately.items():
            if len(times) == LOSSES and times[0] >= since:
                text = (
                    f"plugin {plugin_id} on node {node_id} comes and goes: it was lost {LOSSES} times within "
                    f"{WINDOW_SECONDS / 60:g} minutes"
                )
                yield Problem(PLUGIN_FLAPS, for_people(state, text), node_id, plugin_id)


def _lost(old: Mapping[str, Fingerprint], new: Mapping[str, Fingerprint]) -> set[str]:
    return {id for id, seen in new.items() if not seen.healthy and id in old and old[id].healthy}
