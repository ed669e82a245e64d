"""The rules for claims, releases and detaches: every refusal and its text.

Pure functions of the state and a command.
"""

from __future__ import annotations

from volstore.core.attach import claiming
from volstore.core.command_levels import releasing, taking
from volstore.core.commands import ClaimVolume, Command, DetachVolume, ReleaseClaim, TakeClaim, UseVolume
from volstore.core.holders import claims_of, claims_on, holders, is_alive
from volstore.core.model import (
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
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State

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
