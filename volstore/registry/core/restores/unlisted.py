"""Lets a fence also take the disks that a host has although the registry doesn't list them there, as after a restore.

They are revoked like the listed disks, whether the host reported them before its fence or reports them afterwards. So a
fenced host keeps no volume from other hosts, and its fence ends only after it has given up all of them.
"""

from msgspec.structs import replace

from volstore.registry.core.attachments import claiming, operations
from volstore.registry.core.attachments.rows import DETACHING, Host, RevokedVolume, UnexpectedMount
from volstore.registry.core.attachments.tables import LONGEST_UNEXPECTED
from volstore.registry.core.state import State

MOST_REVOKED = 10 * LONGEST_UNEXPECTED
"""Reports revoke no more disks of one host than this. Further disks remain unexpected mounts."""


def may_have_more(state: State, node_id: str) -> bool:
    """Whether the node may be using volumes that aren't listed for it. Removing the node would wrongly free them."""
    host = state.attachments.host(node_id)
    if host is None or host.fenced:
        return False
    return host.reported_index < state.attachments.restored_at or any(mount.external_id for mount in host.unexpected)


def may_have_any(state: State, host: Host) -> bool:
    return bool(host.fenced or state.attachments.on_node(host.id)) or may_have_more(state, host.id)


def remember(before: State, after: State, was: Host) -> None:
    """When a backup is restored, note the disks that the host `was` has now and that the backup doesn't list there.

    The note lasts until the host reports. Meanwhile the host may be cut off and go on writing, or be dead with the
    disks still attached.
    """
    host = after.attachments.host(was.id)
    if host is None:
        return
    disks = {(row.plugin_id, row.external_id) for row in before.attachments.on_node(was.id)}
    disks |= {(mount.plugin_id, mount.external_id) for mount in was.unexpected if mount.external_id}
    lost = [disk for disk in sorted(disks) if after.attachments.get((*disk, was.id)) is None]
    unexpected = (*(UnexpectedMount("", *disk) for disk in lost), *host.unexpected)[:LONGEST_UNEXPECTED]
    if was.fenced and not host.fenced:  # The backup didn't know this host, so its fence hasn't been carried over yet.
        revoked = tuple(replace(note, index=after.index) for note in was.revoked)
        host = replace(host, fenced=True, reason=was.reason, revoked=revoked)
    after.attachments.put_host(replace(host, unexpected=unexpected))
    for disk in lost if was.fenced else ():
        _detach(after, was.id, *disk)
    revoke(after, was.id)


def revoke(state: State, node_id: str) -> None:
    """Turn a fenced host's unexpected mounts into revoked disks. A mount of which only the path is known stays
    unexpected."""
    host = state.attachments.hosts.rows[node_id]
    if not host.fenced or not host.unexpected:
        return
    revoked = {(note.plugin_id, note.external_id) for note in host.revoked}
    disks = dict.fromkeys((mount.plugin_id, mount.external_id) for mount in host.unexpected if mount.external_id)
    new = [disk for disk in disks if disk not in revoked][: max(0, MOST_REVOKED - len(revoked))]
    revoked.update(new)
    state.attachments.put_host(
        replace(
            host,
            revoked=(*host.revoked, *(RevokedVolume(*disk, state.index) for disk in new)),
            unexpected=tuple(mount for mount in host.unexpected if (mount.plugin_id, mount.external_id) not in revoked),
            work_index=state.index if new else host.work_index,
        )
    )
    for disk in new:
        _detach(state, node_id, *disk)
        for row in state.attachments.of_volume(*disk):
            # That node may have been waiting for the fenced host before it mounts the disk.
            state.attachments.touch(row.node_id, state.index)


def _detach(state: State, node_id: str, plugin_id: str, external_id: str) -> None:
    """Queue the detach of an unlisted disk from a fenced node, because the storage attaches it elsewhere only after
    that. The call needs the secrets of a volume, so the disk must be registered."""
    volume = state.first_on_disk(plugin_id, external_id)
    if volume is None:
        return
    row = claiming.new_attachment(state, volume, node_id)
    # The host itself chose the ID by which the storage knows it. An empty ID would detach the disk from all nodes, and
    # another node's ID would detach it from that node.
    taken = any(
        other.node_id == node_id or other.external_node_id == row.external_node_id
        for other in state.attachments.of_volume(plugin_id, external_id)
    )
    if row.needs_attach and row.external_node_id and not taken:
        operations.settle(state, replace(row, state=DETACHING, fenced=True, was_attached=True))
