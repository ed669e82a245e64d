"""Names the nodes whose next boot would try to mount a volume before the node agent runs."""

from collections.abc import Iterator

from volstore.common.text import printable, shortened
from volstore.protocol.service_events import NO_NETDEV_ATTRIBUTE
from volstore.registry.core.nodes.rows import ReportedNode
from volstore.registry.core.state import State
from volstore.registry.health.problem import PROBLEM, Problem, declare

NO_NETDEV = declare(
    "no-netdev",
    PROBLEM,
    "A host's fstab or mount unit mounts a volume without the option `_netdev`.",
    "Add _netdev,nofail to those options, and run systemctl daemon-reload on that host.",
)


def of_early_mounts(state: State) -> Iterator[Problem]:
    for node in state.nodes():
        if node.status == "ready" and isinstance(node, ReportedNode) and NO_NETDEV_ATTRIBUTE in node.attributes:
            text = (
                f"node {printable(node.name)} mounts a volume without _netdev, so its next boot may end in emergency "
                f"mode: see the options of {printable(shortened(node.attributes[NO_NETDEV_ATTRIBUTE], 200))}"
            )
            yield Problem(NO_NETDEV, text, node.id)
