"""Names the nodes that can't renew their certificates."""

from collections.abc import Iterator

from volstore.common.text import printable, shortened
from volstore.registry.core.nodes.rows import ReportedNode
from volstore.registry.core.state import State
from volstore.registry.health.problem import PROBLEM, Problem, declare

NODE_CERTIFICATE = declare(
    "node-certificate",
    PROBLEM,
    "A node can't renew its certificate.",
    "Mend the cause before the certificate expires; the node agent keeps trying.",
)
RENEWAL_FAULT = "volstore.renewal_fault"
"""A node agent reports in this attribute of its node why its certificate isn't renewed."""


def renewal_problems(state: State) -> Iterator[Problem]:
    """Yield a problem for each node that reports that it can't renew its certificate."""
    failing = (node for node in state.nodes() if isinstance(node, ReportedNode) and RENEWAL_FAULT in node.attributes)
    for node in failing:
        why = printable(shortened(node.attributes[RENEWAL_FAULT], 300))
        yield Problem(NODE_CERTIFICATE, f"node {printable(node.name)} can't renew its certificate: {why}", node.id)
