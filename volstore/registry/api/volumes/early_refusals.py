"""The refusals that a server decides when a request about volumes arrives, before it proposes a command."""

from volstore.registry.core import quota
from volstore.registry.core.attachments.claiming import words
from volstore.registry.core.commands import Command
from volstore.registry.core.quota import volume_cost
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.volumes.registration import Registration
from volstore.registry.core.volumes.rows import Volume


def listed_refusal(state: State, volume: Volume | None) -> Refusal | None:
    """Refuse to deregister a volume, even by force, while a node agent holds a claim on it. That claim could never end.

    The server checks this when the request arrives. The applier is released, and checks only the volume under whose
    name the disk was attached.
    """
    if volume is None:
        return None
    for row in state.attachments.of_volume(volume.plugin_id, volume.external_id):
        if any((claim.namespace, claim.volume_id) == (volume.namespace, volume.id) for claim in row.claims):
            return Refusal(409, f"volume in use: {volume.id}: {words(row)}")
    return None


def rewriting_refusal(state: State, command: Command) -> Refusal | None:
    """Refuse a batch whose stored volumes are larger than REWRITTEN_BYTES together. This holds for every caller."""
    if not isinstance(command, Registration) or len(command.volumes) == 1:
        return None
    stored = sum([volume_cost(state, volume.namespace, volume.id) for volume in command.volumes])
    if stored <= quota.REWRITTEN_BYTES:
        return None
    return Refusal(
        413,
        f"validation: Volumes: these volumes hold {stored} bytes with their histories, and one request may change "
        f"{quota.REWRITTEN_BYTES}: send fewer at once",
    )
