"""The leader's sweep, without a server."""

from itertools import islice

from volstore.registry.core.commands import Command
from volstore.registry.core.state import State
from volstore.registry.server.leader.duties import steps


def abandoned(state: State, node_gc_threshold: float, most: int, *, running: bool = False) -> list[Command]:
    """The first `most` commands that free abandoned nodes and claims."""
    return list(islice(filter(None, steps(state, node_gc_threshold, running=running)), most))
