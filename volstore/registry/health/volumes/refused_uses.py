"""Finds the containers, mounts and services that are down because they were refused a volume."""

from collections.abc import Iterator

from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.refused.waiting import is_current
from volstore.registry.core.state import State
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare

START_REFUSED = declare("start-refused", PROBLEM, "A container, a unit or fstab is refused its volume.", IN_TEXT)


def of_refused_uses(state: State) -> Iterator[Problem]:
    """Yield a problem for each container or mount that is down because of a refusal.

    Nodes that are down are left out, because they have a problem of their own. So are drained nodes, which are meant to
    refuse.
    """
    for report in sorted(state.refused_uses, key=lambda report: report.node_id):
        node, host = state.node(report.node_id), state.attachments.host(report.node_id)
        if node is None or host is None or node.status != "ready" or host.draining or not is_current(state, report):
            continue
        for use in report.uses:
            if use.user:
                text = (
                    f"{use.user} on node {node_name(state, node.id)} can't start without volume {use.volume_id}: "
                    f"{use.why}; it is tried again until that is mended, or until you remove it"
                )
                yield Problem(START_REFUSED, text, node.id, "", use.namespace, use.volume_id)
