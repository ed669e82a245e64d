"""The rules for allocations, claims, releases and detaches: every refusal and its text."""

from __future__ import annotations

from volstore.core.attachments import claiming
from volstore.core.claims.holders import claims_of, claims_on, holders, is_alive
from volstore.core.command_levels import releasing, taking
from volstore.core.commands import (
    ClaimVolume,
    Command,
    DeleteAllocation,
    DetachVolume,
    PutAllocations,
    ReleaseClaim,
    ReportAllocations,
    StoreAllocations,
    StoreAllocationsV2,
    TakeClaim,
    UseVolume,
)
from volstore.core.model import (
    CLIENT_STATUSES,
    DESIRED_STATUSES,
    READ,
    READY_TO_FREE,
    RELEASE,
    SINGLE_NODE_MODES,
    TAKEN,
    WRITE,
    Allocation,
    Plugin,
    Volume,
)
from volstore.core.rules import Refusal, id_refusal, quoted, short
from volstore.core.state import State

# The rules for claims, releases and detaches: every refusal and its text.
#
# Pure functions of the state and a command.


SINGLE_WRITER = "single-node-single-writer"
READER_ONLY_MODES = ("single-node-reader-only", "multi-node-reader-only")
_ONE_WRITER = ("multi-node-single-writer", SINGLE_WRITER)
_WRITERS_OF_ANY_JOB = ("multi-node-multi-writer", "single-node-multi-writer")


# Claims.


def check_claim(state: State, command: ClaimVolume, path: str = "") -> Refusal | None:
    refusal = claim_form_refusal(command)
    if refusal is not None:
        return refusal
    volume = state.volume(command.namespace, command.id)
    if volume is None:
        return Refusal(404, f"volume not found: {short(command.id)}")
    if command.mode == RELEASE:
        return _check_release(state, volume, command)
    allocation = state.allocation(command.allocation_id)
    if allocation is None:
        return Refusal(404, f"Unknown allocation: {short(command.allocation_id)}")
    return (
        node_refusal(command, allocation.node_id)
        or terminal_refusal(allocation)
        or claiming.check_take(state, volume, allocation, command.mode, path)
        or other_node_refusal(state, volume, allocation)
        or (None if already_claimed(volume, command) else _capacity_refusal(state, volume, allocation, command.mode))
    )


def check_take(state: State, command: TakeClaim) -> Refusal | None:
    """As check_claim, but the allocation must be in the volume's namespace: the caller's rights are for that one."""
    asked = taking(command)
    if command.mode == RELEASE:
        return Refusal(400, "validation: a claim is taken to read (0) or to write (1)")
    refusal = claim_form_refusal(asked)
    if refusal is None and state.volume(command.namespace, command.id) is not None:
        allocation = state.allocation(command.allocation_id)
        if allocation is None or allocation.namespace != command.namespace:
            refusal = unknown_allocation(command)
    return refusal or check_claim(state, asked, command.path)


def check_release(state: State, command: ReleaseClaim) -> Refusal | None:
    """As check_claim, but there must be a claim to release."""
    refusal = check_claim(state, releasing(command))
    if refusal is not None:
        return refusal
    volume = state.volume(command.namespace, command.id)
    if volume is None or not claims_of(volume, command.allocation_id):
        return _nothing_to_release(command)
    return None


def foreseen_refusal(state: State, command: Command) -> Refusal | None:
    """The refusal of a claim or release that the rules of level 2 would certainly refuse. Checked when the request
    arrives, since a member of level 1 would accept it.
    """
    if not isinstance(command, UseVolume | ReleaseClaim):
        return None
    volume = state.volume(command.namespace, command.id)
    if volume is None:
        return None
    if isinstance(command, ReleaseClaim):
        return check_release(state, command) if not claims_of(volume, command.allocation_id) else None
    allocation = state.allocation(command.allocation_id)
    elsewhere = allocation is not None and allocation.namespace != command.namespace
    return unknown_allocation(command) if elsewhere else None


def unknown_allocation(command: TakeClaim | UseVolume) -> Refusal:
    """The text is the same for an allocation in another namespace and for an unknown one, so that it reveals
    nothing."""
    return Refusal(
        404,
        f"Unknown allocation: {short(command.allocation_id)}: none of this ID is in namespace "
        f"{quoted(command.namespace)}, where the volume is",
    )


def _nothing_to_release(command: ReleaseClaim) -> Refusal:
    return Refusal(
        404, f"nothing to release: allocation {short(command.allocation_id)} has no claim on volume {short(command.id)}"
    )


def already_claimed(volume: Volume, command: ClaimVolume) -> bool:
    """Whether the allocation already has exactly this claim."""
    held = volume.read_claims if command.mode == READ else volume.write_claims
    return command.allocation_id in held


def is_held(volume: Volume, command: UseVolume) -> bool:
    """Whether the claim is taken, and not one that is being released."""
    held = volume.read_claims if command.mode == READ else volume.write_claims
    claim = held.get(command.allocation_id)
    return claim is not None and claim.state == TAKEN


def claim_form_refusal(command: ClaimVolume) -> Refusal | None:
    if not command.id:
        return Refusal(400, "missing volume ID")
    if not command.allocation_id:
        return Refusal(400, "validation: missing allocation id: AllocationID names who claims or releases the volume")
    if command.mode not in (READ, WRITE, RELEASE):
        return Refusal(400, f"validation: unknown claim mode {command.mode}, one of: 0 (read), 1 (write), 2 (release)")
    if not TAKEN <= command.state <= READY_TO_FREE:
        return Refusal(
            400,
            f"validation: unknown claim state {command.state}, one of: 0 (taken), 1 (node detached), "
            "2 (controller detached), 3 (ready to free)",
        )
    if command.mode != RELEASE and command.state != TAKEN:
        return Refusal(400, f"validation: claim state {command.state} is for releases: a claim begins as 0 (taken)")
    return None


def _check_release(state: State, volume: Volume, command: ClaimVolume) -> Refusal | None:
    """The claim of a vanished allocation can be released, too: it still names its node."""
    for claim in claims_of(volume, command.allocation_id):
        return node_refusal(command, claim.node_id)
    allocation = state.allocation(command.allocation_id)
    return None if allocation is None else node_refusal(command, allocation.node_id)


def node_refusal(command: ClaimVolume, node_id: str) -> Refusal | None:
    if command.node_id in ("", node_id):
        return None
    return Refusal(
        400,
        f"validation: allocation {command.allocation_id} is on node {quoted(node_id)}, not on "
        f"{quoted(command.node_id)}: leave NodeID out, or give the allocation's",
    )


def terminal_refusal(allocation: Allocation) -> Refusal | None:
    if not allocation.terminal:
        return None
    return Refusal(
        409, f"allocation {allocation.id} is {allocation.client_status}: only one that runs, or will, claims a volume"
    )


def other_node_refusal(state: State, volume: Volume, allocation: Allocation) -> Refusal | None:
    if volume.access_mode not in SINGLE_NODE_MODES or not volume.in_use:
        return None
    if not state.claimed_nodes(volume).keys() - {allocation.node_id}:
        return None
    elsewhere = claims_on(volume, allocation.node_id, elsewhere=True)
    return Refusal(
        409,
        f"volume max claim reached: {volume.access_mode} is for one node at a time: claimed by "
        f"{holders(state, volume, elsewhere)}",
    )


def _capacity_refusal(state: State, volume: Volume, allocation: Allocation, mode: int) -> Refusal | None:
    """The refusal if the plugin or the access mode takes no further claim."""
    refusal = health_refusal(state, volume)
    if refusal is not None or mode == READ:
        return refusal
    if volume.access_mode in READER_ONLY_MODES:
        return Refusal(409, f"unschedulable: access mode {volume.access_mode} takes no writers")
    if volume.access_mode == SINGLE_WRITER:
        return other_writer_refusal(state, volume, allocation)
    return other_job_refusal(state, volume, allocation)


def writers_refusal(state: State, volume: Volume, allocation: Allocation) -> Refusal | None:
    """The refusal if the access mode takes no further writer, since level 3."""
    access_mode = volume.access_mode
    if access_mode in READER_ONLY_MODES:
        return Refusal(409, f"unschedulable: access mode {access_mode} takes no writers")
    if access_mode in _WRITERS_OF_ANY_JOB:
        return None
    if access_mode in _ONE_WRITER:
        return other_writer_refusal(state, volume, allocation)
    return other_job_refusal(state, volume, allocation)


def health_refusal(state: State, volume: Volume) -> Refusal | None:
    plugin = state.plugin_row(volume.plugin_id)
    if plugin is None or not plugin.schedulable:
        return Refusal(409, f"unschedulable: the volume's plugin {volume.plugin_id} is {_ill_health(plugin)}")
    return None


def other_writer_refusal(state: State, volume: Volume, allocation: Allocation) -> Refusal | None:
    """For modes with one writer in all."""
    others = [volume.write_claims[id] for id in sorted(volume.write_claims) if id != allocation.id]
    if not others:
        return None
    return Refusal(
        409,
        f"volume max claim reached: {volume.access_mode} takes one writer: claimed by {holders(state, volume, others)}",
    )


def other_job_refusal(state: State, volume: Volume, allocation: Allocation) -> Refusal | None:
    """For modes with writers of one job."""
    if not volume.write_claims or not state.writing_jobs(volume).keys() - {(allocation.namespace, allocation.job_id)}:
        return None
    others = [
        claim
        for claim in volume.write_claims.values()
        if (claim.namespace, claim.job_id) != (allocation.namespace, allocation.job_id)
    ]
    others.sort(key=lambda claim: claim.allocation_id)
    return Refusal(
        409,
        f"volume max claim reached: {volume.access_mode} takes writers of one job at a time: claimed by "
        f"{holders(state, volume, others)}",
    )


def _ill_health(plugin: Plugin | None) -> str:
    if plugin is None or not plugin.present:
        return "gone"
    nodes = f"{plugin.nodes_healthy} of {plugin.nodes_expected} nodes"
    return f"not healthy: {nodes} and {plugin.controllers_healthy} of {plugin.controllers_expected} controllers are"


# Detaching.


def nothing_to_detach(state: State, command: Command) -> Refusal | None:
    """The refusal if a detach would free nothing: it was done before, or is meant for another node."""
    if not isinstance(command, DetachVolume):
        return None
    volume = state.volume(command.namespace, command.id)
    if volume is None or command.node_id in state.claimed_nodes(volume):
        return None
    return Refusal(
        404, f"nothing to detach: nothing on node {short(command.node_id)} has a claim on volume {short(command.id)}"
    )


def check_detach(state: State, command: DetachVolume) -> Refusal | None:
    """A detach is refused while a holder of the volume runs on the node, unless the node is down or gone."""
    if not command.id:
        return Refusal(400, "missing volume ID")
    if not command.node_id:
        return Refusal(400, "detach requires node ID")
    volume = state.volume(command.namespace, command.id)
    if volume is None:
        return Refusal(404, f"volume not found: {short(command.id)}")
    node = state.node(command.node_id)
    if node is None or node.status == "down":
        return None
    alive = [claim for claim in claims_on(volume, command.node_id) if is_alive(state, claim)]
    if not alive:
        return None
    return Refusal(
        409,
        f"volume in use: {volume.id}: node {node.id} is {node.status}, and what runs there can't be detached: "
        f"claimed by {holders(state, volume, alive)}",
    )


# The rules for reports of allocations: every refusal and its text.
#
# Pure functions of the state and a command.


AnyReport = PutAllocations | ReportAllocations | StoreAllocations
MOST_REFUSED = 50
"""The most allocations of one report that can be refused while the others are stored. With more, the whole report is
refused: outcomes are remembered, so they must stay small."""


def check_put_allocations(state: State, command: PutAllocations | ReportAllocations) -> Refusal | None:
    """Check each allocation's form, and whether it contradicts its claims. Returns the first refusal."""
    refusal = _forms_refusal(command)
    if refusal is not None:
        return refusal
    refused = refused_allocations(state, command)
    return next(iter(refused.values()), None)


def check_store(state: State, command: StoreAllocations) -> Refusal | dict[str, Refusal]:
    """As check_put_allocations, but an allocation that is malformed or contradicts its claims doesn't refuse the
    others. Unless the whole is refused, it returns `refused_parts_of`."""
    refusal = _ids_refusal(command)
    if refusal is not None:
        return refusal
    refused = refused_parts_of(state, command)
    if len(refused) < min(len(command.allocations), MOST_REFUSED + 1):
        return refused
    first, more = next(iter(refused.values())), len(refused) - 1
    return first._replace(text=f"{first.text}; {more} more are refused, and none was stored") if more else first


def refused_parts_of(state: State, command: StoreAllocations) -> dict[str, Refusal]:
    """The refusals of malformed or contradicting allocations, by ID, in the command's order."""
    refused, anywhere = {}, isinstance(command, StoreAllocationsV2)
    for allocation in command.allocations:
        form = allocation_refusal(allocation) or (None if anywhere else _namespace_refusal(state, allocation))
        refusal = _change_refusal(state, allocation) if form is None else Refusal(400, form)
        if refusal is not None:
            refused[allocation.id] = refusal
    return refused


def refused_allocations(state: State, command: AnyReport) -> dict[str, Refusal]:
    """The refusals of allocations that contradict their claims, by ID, in the command's order."""
    found = ((allocation.id, _change_refusal(state, allocation)) for allocation in command.allocations)
    return {id: refusal for id, refusal in found if refusal is not None}


def _ids_refusal(command: StoreAllocations) -> Refusal | None:
    """Each allocation needs an ID, and each ID may come once: refusals are reported by ID."""
    if not command.allocations:
        return Refusal(400, "validation: missing allocation definition")
    seen: set[str] = set()
    for allocation in command.allocations:
        if not allocation.id:
            return Refusal(400, allocation_refusal(allocation) or "validation: missing allocation id")
        refusal = id_refusal("allocation", allocation.id)
        if refusal is not None:
            return Refusal(400, refusal)
        if allocation.id in seen:
            return Refusal(400, f"validation: allocation id {quoted(allocation.id)} is given twice")
        seen.add(allocation.id)
    return None


def _forms_refusal(command: AnyReport) -> Refusal | None:
    if not command.allocations:
        return Refusal(400, "validation: missing allocation definition")
    seen: set[str] = set()
    for allocation in command.allocations:
        form = allocation_refusal(allocation)
        if form is not None:
            return Refusal(400, form)
        if allocation.id in seen:
            return Refusal(400, f"validation: allocation id {quoted(allocation.id)} is given twice")
        seen.add(allocation.id)
    return None


def allocation_refusal(allocation: Allocation) -> str | None:
    """The refusal of an allocation that is malformed in any state."""
    given = allocation.id, allocation.node_id, allocation.job_id, allocation.client_status, allocation.desired_status
    if not all(given):
        names = "allocation id", "node id", "job id", "client status", "desired status"
        missing = [f"missing {name}" for name, value in zip(names, given, strict=True) if not value]
        return "validation: " + ", ".join(missing)
    refusal = id_refusal("allocation", allocation.id) or id_refusal("node", allocation.node_id)
    if refusal is not None:
        return refusal
    for name, value, known in (
        ("client", allocation.client_status, CLIENT_STATUSES),
        ("desired", allocation.desired_status, DESIRED_STATUSES),
    ):
        if value not in known:
            return f"validation: unknown {name} status {quoted(value)}, one of: {', '.join(known)}"
    return None


def _change_refusal(state: State, allocation: Allocation) -> Refusal | None:
    """While an allocation has a claim, its node, job and namespace can't change: the claim has them, too."""
    for volume in state.volumes_claimed_by(allocation.id):
        for claim in claims_of(volume, allocation.id):
            for name, held, new in (
                ("node", claim.node_id, allocation.node_id),
                ("job", claim.job_id, allocation.job_id),
                ("namespace", claim.namespace, allocation.namespace),
            ):
                if held != new:
                    return Refusal(
                        409,
                        f"allocation exists: {allocation.id}: its {name} cannot be updated from {quoted(held)} to "
                        f"{quoted(new)} while it claims volume {volume.id}: claimed by "
                        f"{holders(state, volume, (claim,))}",
                    )
    return None


def check_delete_allocation(state: State, command: DeleteAllocation) -> Refusal | None:
    return Refusal(404, "alloc not found") if state.allocation(command.id) is None else None


def _namespace_refusal(state: State, allocation: Allocation) -> str | None:
    """A new allocation needs an existing namespace. A known one may outlive its namespace."""
    known = state.allocation(allocation.id)
    if state.namespace(allocation.namespace) is not None or (known and known.namespace == allocation.namespace):
        return None
    return (
        f"validation: allocation {allocation.id} is in nonexistent namespace {quoted(allocation.namespace)}: make that "
        "first, with volstore namespace apply"
    )
