"""The nodes that can mount nothing, because their own disks take no writes."""

from __future__ import annotations

from collections.abc import Iterator

from volstore.common.text import shortened
from volstore.core.nodes.rows import Node, ReportedNode
from volstore.core.problem import PROBLEM, Problem, declare
from volstore.core.state import State
from volstore.protocol.service_events import UNWRITABLE_ATTRIBUTE

NODE_DISK = declare("node-disk", PROBLEM, "A host's own disk is full or has failed.", "Make room there, or repair it.")


def why_unwritable(node: Node) -> str:
    why = node.attributes.get(UNWRITABLE_ATTRIBUTE, "") if isinstance(node, ReportedNode) else ""
    return shortened(why, 200)


def of_own_disks(state: State) -> Iterator[Problem]:
    for node in state.nodes():
        if node.status == "ready" and (why := why_unwritable(node)):
            yield Problem(NODE_DISK, f"node {node.name or node.id} can mount no further volume, because {why}", node.id)
