"""What failover keeps of the present when a backup replaces the state.

A backup's devices describe the wiring of its time. A host may have got a second power supply since, or its device may
have been found to switch another machine. The old device would then give a false proof, and two hosts would write.
"""

from __future__ import annotations

from msgspec.structs import replace

from volstore.core.failover import hosts
from volstore.core.failover.rows import grouped
from volstore.core.failover.rules import FENCES_IN_GROUPS
from volstore.core.standbys import one_writer
from volstore.core.state import State


def keep(before: State, after: State) -> None:
    """Call this when `after` has all the hosts that it gets. A host that has no device now gets that of the backup."""
    if before.level < FENCES_IN_GROUPS:
        return
    for device in before.failover.devices:
        if after.attachments.host(device.node_id) is None:
            kept = replace(grouped(device), checks=())
            after.failover.put_notes(replace(after.failover.notes_of(device.node_id), kept_device=kept))
        else:
            after.failover.put_device(replace(device, checks=(), modify_index=after.index))
    for notes in list(after.failover.notes):
        # The backup brings back the row of a node that was purged, so its node agent need not register again.
        if after.attachments.host(notes.node_id) is not None:
            if notes.kept_device is not None and notes.node_id not in before.failover.devices.rows:
                after.failover.remove_device(notes.node_id, after.index)
            hosts.give_back(after, notes.node_id)
    for node_id in before.attachments.hosts.rows:
        disks = one_writer.served_by(before, node_id)
        after.failover.put_notes(replace(after.failover.notes_of(node_id), served_disks=disks))
