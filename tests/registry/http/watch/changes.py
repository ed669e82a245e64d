"""Draws sequences of changes to the registry, for laws of blocking queries and lists."""

from dataclasses import dataclass

from hypothesis import strategies as st

from tests.registry.core.machine import claim_volume, put_node, put_volumes
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import DetachVolume
from volstore.registry.core.claims.rows import Allocation
from volstore.registry.core.commands import Command
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.nodes.rows import Fingerprint, Node
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import Volume


@dataclass(frozen=True)
class Restore:
    """A snapshot is installed: the same state, in another object."""


IDS = st.sampled_from(["a1", "a2", "b1"])

PLUGINS = st.sampled_from(["p1", "q1"])

NODES = st.sampled_from(["n1", "n2"])

CLAIMANTS = st.sampled_from(["w1", "w2"])

FINGERPRINTS = st.dictionaries(
    PLUGINS, st.builds(Fingerprint, healthy=st.booleans(), provider_version=st.sampled_from(["1", "2"])), max_size=2
)

VOLUMES = st.builds(
    Volume,
    id=IDS,
    plugin_id=PLUGINS,
    name=st.sampled_from(["x", "y"]),
    access_mode=st.just("single-node-writer"),
    attachment_mode=st.just("file-system"),
)

STEPS: st.SearchStrategy[Command | Restore] = st.one_of(
    st.lists(VOLUMES, min_size=1, max_size=2).map(lambda found: put_volumes("default", tuple(found))),
    st.builds(DeregisterVolume, st.just("default"), IDS),
    st.builds(
        Node,
        id=NODES,
        controller_plugins=FINGERPRINTS,
        node_plugins=FINGERPRINTS,
        status=st.sampled_from(["ready", "down"]),
    ).map(put_node),
    st.builds(SetNodeStatus, NODES, st.sampled_from(["ready", "down"])),
    st.builds(DeleteNode, NODES),
    st.builds(
        Allocation,
        id=CLAIMANTS,
        node_id=st.just("n1"),
        job_id=st.just("web"),
        client_status=st.sampled_from(["running", "lost", "complete"]),
        desired_status=st.just("run"),
        namespace=st.sampled_from(["default", "default", "other"]),
    ).map(lambda row: PutAllocationsAnywhere((row,))),
    st.builds(DeleteAllocation, CLAIMANTS),
    st.builds(claim_volume, st.just("default"), IDS, CLAIMANTS, st.integers(0, 2), st.just(0)),
    st.builds(claim_volume, st.just("default"), IDS, CLAIMANTS, st.just(2), st.just(3)),
    st.builds(DetachVolume, st.just("default"), IDS, NODES),
    st.just(Restore()),
)

BEGINNING: list[Command] = [
    put_node(Node(id="n1", node_plugins={"p1": Fingerprint(healthy=True), "q1": Fingerprint()})),
    put_volumes(
        "default",
        tuple(
            Volume(id=id, plugin_id=plugin, access_mode="single-node-writer", attachment_mode="file-system")
            for id, plugin in (("a1", "p1"), ("b1", "q1"))
        ),
    ),
    PutAllocationsAnywhere(
        (
            Allocation(id="w1", node_id="n1", job_id="web", client_status="running", desired_status="run"),
            Allocation(id="w2", node_id="n1", job_id="web", client_status="running", desired_status="run"),
        )
    ),
    claim_volume("default", "a1", "w1", 1),
]
