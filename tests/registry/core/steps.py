"""Steps that move a state machine, drawn by hypothesis from a small world in which they often meet."""

from hypothesis import strategies as st
from msgspec.structs import astuple, replace

from tests.registry.core.machine import (
    SECOND,
    allocation,
    claim_volume,
    controller,
    fingerprint,
    node,
    put_node,
    put_volumes,
    volume,
)
from volstore.registry.core.answers import RememberAnswer
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations, PutAllocationsAnywhere
from volstore.registry.core.claims.commands import (
    ClaimKey,
    ClaimVolume,
    DetachVolume,
    ReleaseClaim,
    SweepClaims,
    SweepClaimsOfGoneAllocations,
)
from volstore.registry.core.classes.commands import DeleteClass, PutClass
from volstore.registry.core.classes.rows import Schedule, VolumeClass
from volstore.registry.core.cluster_commands import AdoptLevel, AdvanceTime
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.conditions.commands import OnlyIf
from volstore.registry.core.facts.commands import RegisterWithFacts
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.host_volumes.commands import DeleteHostVolume, PutHostVolume, ReportHostVolume
from volstore.registry.core.host_volumes.rows import HostVolume
from volstore.registry.core.legacy.commands import (
    ClaimVolumeV1,
    ClaimVolumeV2,
    ClaimVolumeV3,
    PutAllocationsV1,
    PutAllocationsV2,
    PutNode,
    RegisterVolumesV1,
    RegisterVolumesV2,
    RegisterVolumesV3,
    ReportNodeV1,
    UpdateDrainV1,
)
from volstore.registry.core.namespaces.rows import Namespace
from volstore.registry.core.nodes.commands import (
    DeleteNode,
    DeleteNodePool,
    EndDrain,
    PutNodePool,
    ReportNode,
    SetEligibility,
    SetNodeStatus,
    SweepNode,
    UpdateDrain,
)
from volstore.registry.core.nodes.plugin_commands import DeregisterPlugin, RegisterPlugin
from volstore.registry.core.nodes.rows import Drain, NodePool, SeenVolume, reported
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.schedules.commands import RunSchedules, SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.outcomes import Idempotency
from volstore.registry.core.volumes import labels
from volstore.registry.core.volumes.cas import IfUnchanged
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Capability, MountOptions, Topology, TopologyRequest

VOLUME_IDS = ("a", "ab", "b\u00e9")
PLUGIN_IDS = ("p", "pq", "q")
NODE_IDS = ("n1", "n10", "n2")
ALLOCATION_IDS = ("a1", "a10", "a2")
NAMESPACES = ("default", "other")


Step = Stamped


def perform(fsm: Fsm, step: Step) -> bytes:
    """Take the step; the outcome's bytes. Each moves the index by one. A measure from base 0 is from now."""
    if isinstance(step.command, AdvanceTime) and step.command.base == 0:
        step = replace(step, command=replace(step.command, base=fsm.state.log_time))
    return fsm.apply(encode(step))


ADOPTION = Stamped(1, AdoptLevel(LEVEL))


def new_fsm() -> Fsm:
    """A state machine with a second namespace. It has no feature level yet, because the steps choose that."""
    fsm = Fsm()
    fsm.state.put_namespace(Namespace(name="other", create_index=1, modify_index=1))
    return fsm


def _mostly(usual: tuple[str, ...], odd: tuple[str, ...]) -> st.SearchStrategy[str]:
    """One of `usual` about nine times in ten."""
    return st.sampled_from(usual * (9 * len(odd)) + odd * len(usual))


_namespaces = _mostly(("default", *NAMESPACES), ("nope",))
_volume_ids = st.sampled_from(VOLUME_IDS)

_volumes = st.builds(
    lambda id, plugin, name, external, mode: volume(
        id, plugin_id=plugin, name=name, external_id=external, access_mode=mode
    ),
    _mostly(VOLUME_IDS, ("", "bad id")),
    _mostly(("p",), (*PLUGIN_IDS, "none")),
    st.sampled_from(("", "name")),
    _mostly(("ext",), ("other",)),
    _mostly(("single-node-writer", "multi-node-multi-writer", "multi-node-single-writer"), ("", "nonsense")),
)

_fingerprints = st.builds(
    lambda healthy, version, text, allocation_id: fingerprint(
        healthy=healthy, provider_version=version, health_description=text, alloc_id=allocation_id
    ),
    st.booleans(),
    st.sampled_from(("1", "2")),
    st.sampled_from(("", "well")),
    st.sampled_from(("", "a1", "a2")),
)
_controllers = st.one_of(
    _fingerprints, st.builds(controller, healthy=st.booleans(), provider=_mostly(("ebs",), ("x",)))
)

_nodes = st.builds(
    lambda id, status, secret, controllers, nodes: node(
        id, status=status, secret_hash=secret, controller_plugins=controllers, node_plugins=nodes
    ),
    _mostly(NODE_IDS, ("",)),
    _mostly(("ready",), ("down", "nonsense")),
    st.sampled_from((b"", b"", b"", b"secret")),
    st.dictionaries(st.sampled_from(PLUGIN_IDS), _controllers, max_size=2),
    st.dictionaries(st.sampled_from(PLUGIN_IDS), _fingerprints, max_size=2),
)

_registers = st.builds(RegisterVolumesV1, _namespaces, st.lists(_volumes, min_size=1, max_size=3).map(tuple))
_capabilities = st.lists(
    st.builds(
        Capability,
        st.sampled_from(
            (
                "single-node-reader-only",
                "single-node-writer",
                "multi-node-multi-writer",
                "single-node-multi-writer",
                "single-node-reader",
            )
        ),
        st.sampled_from(("file-system", "file-system", "block-device")),
    ),
    max_size=3,
).map(tuple)
_requests = st.sampled_from(
    (None, None, None, TopologyRequest(required=(Topology({"zone": "a"}),)), TopologyRequest((Topology(),)))
)
_merged = st.builds(
    lambda row, namespace, capabilities, request, context, options, bytes: replace(
        row,
        namespace=namespace,
        requested_capabilities=capabilities,
        requested_topologies=request,
        context=context,
        mount_options=options,
        requested_capacity_min=bytes,
    ),
    _volumes,
    _namespaces,
    _capabilities,
    _requests,
    st.sampled_from(({}, {}, {"share": "a"})),
    st.sampled_from((None, None, MountOptions("ext4"), MountOptions("", ("[REDACTED]",)))),
    st.sampled_from((0, 0, 5)),
)
_merged_volumes = st.lists(_merged, min_size=1, max_size=3).map(tuple)
_merges = st.builds(RegisterVolumesV2, _merged_volumes) | st.builds(RegisterVolumesV3, _merged_volumes)
_node_ids = st.sampled_from(("n1", *NODE_IDS))
_rarely_an_index = st.one_of(st.just(0), st.just(0), st.integers(1, 9))


def _with_labels(volumes, meta):
    facts = {(one.namespace, one.id): {labels.FACT: labels.as_text(meta)} for one in volumes}
    return RegisterWithFacts(RegisterVolumes(volumes), facts)


def _if_unchanged(write, index):
    named = write.volumes if isinstance(write, RegisterVolumes) else (write,)
    return IfUnchanged(write, {(one.namespace, one.id): index for one in named})


def _plan(volumes, removed, former):
    """A plan without traces. Its first volume arrives, and may be that which `former` names."""
    first, *others = volumes
    steps = [SetVolume(first, {}, arrives=True, former=former), *(SetVolume(it, {}) for it in others)]
    return ApplyPlan((*removed, *steps), {})


_plans = st.builds(
    _plan,
    _merged_volumes,
    st.lists(st.builds(DeregisterVolume, _namespaces, _volume_ids), max_size=1),
    st.none() | st.tuples(_namespaces, _volume_ids),
)
_commands: st.SearchStrategy[Command] = st.one_of(
    _registers,
    _registers,
    _merges,
    _merges,
    st.builds(_with_labels, _merged_volumes, st.sampled_from(({}, {"owner": "a"}, {"owner": "b", "tier": "1"}))),
    st.builds(DeregisterVolume, _namespaces, _volume_ids, st.booleans()),
    _plans,
    st.builds(_if_unchanged, st.builds(RegisterVolumes, _merged_volumes), st.integers(0, 9)),
    st.builds(_if_unchanged, st.builds(DeregisterVolume, _namespaces, _volume_ids), st.integers(0, 9)),
    st.builds(
        OnlyIf,
        st.builds(DeregisterVolume, _namespaces, _volume_ids),
        st.fixed_dictionaries({"CreateIndex": st.integers(0, 9)}),
    ),
    st.builds(RememberAnswer, st.sampled_from((200, 409)), st.just("refused")),
    st.builds(PutNode, _nodes),
    st.builds(ReportNode, _nodes.map(reported), st.just(False), st.booleans()),
    st.builds(
        lambda row, pool, volumes, manages: ReportNodeV1(
            replace(reported(row), node_pool=pool, host_volumes=volumes), manages
        ),
        _nodes,
        st.sampled_from(("default", "gpu")),
        st.sampled_from(({}, {"data": SeenVolume(path="/srv/data")})),
        st.just(False),
    ),
    st.builds(SetNodeStatus, _node_ids, _mostly(("down", "ready"), ("x",)), _rarely_an_index),
    st.builds(DeleteNode, _node_ids, _rarely_an_index),
)

_allocation_ids = _mostly(ALLOCATION_IDS, ("none",))
# Where an allocation is, and whose: always the same, mostly, as in life.
_places = {"a1": ("n1", "web"), "a10": ("n1", "db"), "a2": ("n2", "web")}
_allocations = st.builds(
    lambda id, moved, status, name, namespace: allocation(
        id,
        node_id="n10" if moved else _places[id][0],
        job_id=_places[id][1],
        client_status=status,
        namespace=namespace,
        stub={"Name": name},
    ),
    st.sampled_from(ALLOCATION_IDS),
    st.sampled_from((False,) * 9 + (True,)),
    _mostly(("running", "running", "pending", "complete", "lost"), ("nonsense",)),
    st.sampled_from(("", "name")),
    st.sampled_from(("default",) * 5 + ("other",)),
)
_host_volume_ids = st.sampled_from(("11111111-0000-4000-8000-000000000000", "22222222-0000-4000-8000-000000000000"))
_maybe_node_ids = st.sampled_from(("", "", *NODE_IDS))
_claim_keys = st.builds(ClaimKey, _namespaces, _volume_ids, _allocation_ids, _node_ids)
_claims: st.SearchStrategy[Command] = st.one_of(
    st.builds(PutAllocationsV1, st.lists(_allocations, min_size=1, max_size=2).map(tuple)),
    st.builds(ClaimVolumeV1, _namespaces, _volume_ids, _allocation_ids, st.sampled_from((0, 1, 1, 1))),
    st.builds(ClaimVolumeV1, _namespaces, _volume_ids, _allocation_ids, st.just(2), st.sampled_from((0, 1, 2, 3, 3))),
    st.builds(
        ClaimVolumeV1,
        _namespaces,
        st.sampled_from((*VOLUME_IDS, "")),
        st.sampled_from((*ALLOCATION_IDS, "")),
        st.integers(-1, 3),
        st.integers(-1, 4),
        st.sampled_from(("", *NODE_IDS)),
    ),
    st.builds(PutAllocationsV2, st.lists(_allocations, min_size=1, max_size=2).map(tuple)),
    st.builds(ClaimVolumeV2, _namespaces, _volume_ids, _allocation_ids, st.sampled_from((0, 1, 1, 2)), _maybe_node_ids),
    st.builds(PutAllocations, st.lists(_allocations, min_size=1, max_size=2).map(tuple)),
    st.builds(
        ClaimVolumeV3,
        _namespaces,
        _volume_ids,
        _allocation_ids,
        st.sampled_from((0, 1)),
        st.just(""),
        st.just(""),
        st.sampled_from(("", "single-node-writer", "multi-node-multi-writer", "nonsense")),
        st.sampled_from(("", "", "file-system", "block-device")),
    ),
    st.builds(ReleaseClaim, _namespaces, _volume_ids, _allocation_ids, st.integers(-1, 4), _maybe_node_ids),
    st.builds(DetachVolume, _namespaces, _volume_ids, _node_ids),
    st.builds(UpdateDrainV1, _node_ids, st.sampled_from((None, Drain(), Drain(deadline=5))), st.booleans()),
    st.builds(EndDrain, _node_ids),
    st.builds(
        lambda id, name, node_id, update: PutHostVolume(HostVolume(id=id, name=name, node_id=node_id), update),
        _host_volume_ids,
        st.sampled_from(("data", "data", "other")),
        _node_ids,
        st.booleans(),
    ),
    st.builds(DeleteHostVolume, _host_volume_ids, st.booleans()),
    st.builds(ReportHostVolume, _node_ids, _host_volume_ids, st.just("/x"), st.just(5), st.booleans()),
    st.builds(SetEligibility, _node_ids, st.booleans()),
    st.builds(PutNodePool, st.builds(lambda name: NodePool(name=name), st.sampled_from(("gpu", "default", "a b")))),
    st.builds(PutClass, st.builds(lambda name: VolumeClass(name=name, plugin_id="p"), st.sampled_from(("fast", "")))),
    st.builds(RegisterPlugin, st.sampled_from(PLUGIN_IDS)),
    st.builds(DeregisterPlugin, st.sampled_from(PLUGIN_IDS)),
    st.builds(DeleteClass, st.just("fast")),
    st.builds(SetSchedule, st.just("default"), _volume_ids, st.sampled_from((None, OFF, Schedule(SECOND, SECOND)))),
    st.just(RunSchedules()),
    st.builds(DeleteNodePool, st.sampled_from(("gpu", "all"))),
    st.builds(DeleteAllocation, _allocation_ids),
    st.builds(SweepClaims, st.lists(_claim_keys, max_size=3).map(tuple)),
    st.builds(SweepClaimsOfGoneAllocations, st.lists(_claim_keys, max_size=3).map(tuple)),
)

_time: st.SearchStrategy[Command] = st.one_of(
    st.builds(AdvanceTime, st.sampled_from((0, 1, SECOND)), st.integers(-1, 100).map(lambda seconds: seconds * SECOND)),
    st.builds(SweepNode, _node_ids, _rarely_an_index, st.sampled_from((0, SECOND)), st.booleans()),
)
_keys = st.one_of(
    st.none(),
    st.none(),
    st.builds(Idempotency, st.just("me"), st.sampled_from(("k1", "k2")), st.sampled_from((b"1", b"2"))),
)

_steps: st.SearchStrategy[Step] = st.one_of(
    st.builds(Stamped, st.integers(0, 1500).map(lambda seconds: seconds * SECOND), _commands, _keys),
    st.builds(Stamped, st.just(0), _commands, st.none()),
    st.builds(Stamped, st.just(0), _claims, st.none()),
    st.builds(Stamped, st.integers(0, 1500), _time, st.none()),
)

_start: tuple[Step, ...] = (
    Stamped(1, PutNode(node("n1", controller_plugins={"pq": controller()}))),
    Stamped(1, PutNode(node("n2"))),
    Stamped(1, RegisterVolumesV1("default", (volume("a", external_id="ext"), volume("ab", external_id="ext")))),
    Stamped(1, RegisterVolumesV1("other", (volume("a", external_id="ext", plugin_id="pq"),))),
)
_claimed: tuple[Step, ...] = (
    *_start,
    Stamped(1, PutAllocationsV1((allocation("a1"), allocation("a2", node_id="n2")))),
    Stamped(1, ClaimVolumeV1("default", "a", "a1", 1)),
    Stamped(1, ClaimVolumeV1("default", "ab", "a2", 0)),
)
A_USED_PLUGIN_IS_REGISTERED = (*_start, Stamped(1, RegisterPlugin("p")), Stamped(1, DeregisterPlugin("p")))

_old_logs: st.SearchStrategy[list[Step]] = st.builds(
    lambda start, steps: [*start, *steps],
    st.sampled_from((_claimed, _start, _claimed, ())),
    st.one_of(st.lists(_steps, max_size=8), st.lists(_steps, min_size=15, max_size=40)),
)


def _as_today(steps: list[Step]) -> list[Step]:
    return [ADOPTION, *(replace(step, command=_successor(step.command)) for step in steps)]


def _successor(command: Command) -> Command:
    match command:
        case RegisterVolumesV1():
            return put_volumes(command.namespace, command.volumes)
        case RegisterVolumesV2() | RegisterVolumesV3():
            return RegisterVolumes(command.volumes, keep_secrets=isinstance(command, RegisterVolumesV3))
        case PutNode():
            return put_node(command.node)
        case ReportNodeV1():
            return ReportNode(command.node, command.manages)
        case PutAllocationsV1() | PutAllocationsV2():
            return PutAllocationsAnywhere(command.allocations)
        case ClaimVolumeV1():
            return claim_volume(*astuple(command)[:6])
        case ClaimVolumeV2() | ClaimVolumeV3():
            return ClaimVolume(*astuple(command))
        case UpdateDrainV1():
            return UpdateDrain(*astuple(command))
    return command


sequences: st.SearchStrategy[list[Step]] = st.one_of(_old_logs.map(_as_today), _old_logs)
"""Logs of today's commands at the newest level, and old logs, in which the level rises with the commands."""
