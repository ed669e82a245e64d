"""Refines the code of a refused claim from the state, at the moment when the refusal is answered.

The rules only say that somebody else has the volume. But a container's start should wait if that holder is giving the
volume up, and fail at once if it isn't. The rules needn't know the difference, because they refuse in both cases.
"""

from volstore.protocol.refusals import FAILING_OVER, LEAVING, NOT_YET, TAKEN
from volstore.registry.core.attachments.rows import DETACHING, Attachment, HostClaim
from volstore.registry.core.claims.commands import Claiming, check_use
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.rules import is_automatic
from volstore.registry.core.rules import Refusal
from volstore.registry.core.standbys import one_writer
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume

_ONE_WRITER = "multi-node-single-writer"


def reason_of_conflict(state: State, claim: Claiming, reason: str) -> str:
    """Return the code (protocol/refusals.py) for a claim that the rules refused with the status 409 and the code
    `reason`."""
    if reason != TAKEN:
        return reason or NOT_YET
    volume = state.volume(claim.namespace, claim.id)
    if volume is None or not isinstance(check_use(state, claim), Refusal):
        return LEAVING  # The holder has left between the refusal and its answer.
    # It is enough that one holder leaves. If another one stays, the repeated claim gets TAKEN afterwards.
    attachments = state.attachments.of_volume(volume.plugin_id, volume.external_id)
    if is_on_a_dead_host(state, volume):
        return FAILING_OVER
    return LEAVING if any(_is_leaving(state, attachment, claim) for attachment in attachments) else TAKEN


def is_on_a_dead_host(state: State, volume: Volume) -> bool:
    """Whether the volume is automatic, and a host that has it must be fenced before another host can have it."""
    if not is_automatic(state, volume):
        return False
    return any(_is_lost(state, row) for row in state.attachments.of_volume(volume.plugin_id, volume.external_id))


def _is_lost(state: State, attachment: Attachment) -> bool:
    node = state.node(attachment.node_id)
    is_down = node is not None and node.status == "down"
    return not attachment.fenced and (is_down or bool(state.failover.under_way(attachment.node_id)))


def _is_leaving(state: State, attachment: Attachment, refused: Claiming) -> bool:
    """Whether this attachment will get out of the refused claim's way without anybody's help."""
    if attachment.state == DETACHING:  # A controller detaches the disk, so it doesn't matter whether the node is down.
        return True
    node = state.node(attachment.node_id)
    if node is None or node.status == "down":
        return False
    in_the_way = [claim for claim in attachment.claims if claim.allocation_id != refused.allocation_id]
    if attachment.claims and not in_the_way:
        return False
    if attachment.access_mode == _ONE_WRITER or one_writer.is_guarded(state, attachment):
        # Readers may stay beside the next writer.
        in_the_way = [claim for claim in in_the_way if claim.mode == WRITE] or in_the_way
    return all(_is_ending(state, claim) for claim in in_the_way)


def _is_ending(state: State, claim: HostClaim) -> bool:
    """Whether the claim is released, or soon will be. A node agent sets its allocation to "stop" some seconds before it
    releases an unused claim."""
    allocation = state.allocation(claim.allocation_id)
    return bool(claim.released) or (allocation is not None and allocation.desired_status == "stop")
