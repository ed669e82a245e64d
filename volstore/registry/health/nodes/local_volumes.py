"""Names the nodes on which Docker or podman has a local volume with the name of one of the registry's volumes."""

from collections.abc import Iterator

from volstore.common.text import printable, shortened
from volstore.protocol.service_events import HIDING_ATTRIBUTE
from volstore.registry.core.nodes.rows import ReportedNode
from volstore.registry.core.state import State
from volstore.registry.health.problem import NOTICE, Problem, declare

HIDDEN = declare(
    "hidden-by-local-volume",
    NOTICE,
    "Containers get their engine's local volume in place of volstore's volume of that name.",
    "Run `volstore node doctor` on the node.",
)


def of_local_volumes(state: State) -> Iterator[Problem]:
    for node in state.nodes():
        if node.status == "ready" and isinstance(node, ReportedNode) and HIDING_ATTRIBUTE in node.attributes:
            text = (
                f"containers of {printable(shortened(node.attributes[HIDING_ATTRIBUTE], 40))} on node "
                f"{printable(node.name)} get a local volume in place of volstore's volume of the same name: "
                "`volstore node doctor` there names it, and prints the cure"
            )
            yield Problem(HIDDEN, text, node.id)
