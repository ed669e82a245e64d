"""The nodes whose own disks take no writes, so that they can mount nothing, or whose file systems are damaged."""

from collections.abc import Iterator

from volstore.common.text import shortened
from volstore.protocol.crashes import DAMAGED
from volstore.registry.core.nodes.rows import reported, why_unwritable
from volstore.registry.core.state import State
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare

NODE_DISK = declare("node-disk", PROBLEM, "A host's own disk is full or has failed.", "Make room there, or repair it.")
DAMAGE = declare("node-file-system", PROBLEM, "A host's own file system has recorded errors.", IN_TEXT)


def of_own_disks(state: State) -> Iterator[Problem]:
    for node in state.nodes():
        if node.status == "ready" and (why := why_unwritable(node)):
            yield Problem(NODE_DISK, f"node {node.name or node.id} can mount no further volume, because {why}", node.id)
        if node.status == "ready" and (device := shortened(reported(node).attributes.get(DAMAGED, ""), 200)):
            name = node.name or node.id
            text = (
                f"the file system on {device} of node {name} has recorded errors, so that disk may be failing. Check "
                f"that disk, and reboot {name}, because a boot repairs the file system. If this problem outlasts the "
                "boot, run e2fsck on that device from a rescue system"
            )
            yield Problem(DAMAGE, text, node.id)
