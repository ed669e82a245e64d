"""The use of a class: who may, the volume that it makes, and the volumes that it has."""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from volstore.common.volume_facts import SNAPSHOT_PARAMETERS
from volstore.core.acl.callers import MOUNT, WRITE_VOLUME, Rights
from volstore.core.acl.rights import Acl
from volstore.core.classes.rows import VolumeClass, guarded
from volstore.core.facts.rows import facts_id
from volstore.core.lifecycle import lives, sizes
from volstore.core.lifecycle.rights import owner_allows
from volstore.core.lifecycle.rows import Root
from volstore.core.lifecycle.sizes import exactly
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State
from volstore.core.volumes.rows import MountOptions, Volume

SUBDIRECTORY = "data"
"""Where a volume of a class has its files: beside `lost+found`, so that it is empty at first."""
_USUAL_SIZE = 1 << 30
"""The size of a volume that needs one, if neither its request nor its class names any."""
_OF_VOLUMES = ("csi-list-volume", "csi-read-volume", MOUNT, WRITE_VOLUME)


def not_found(name: str) -> Refusal:
    return Refusal(404, f"validation: class not found: {short(name)}; volstore class list shows those that exist")


def class_of(state: State, volume: Volume) -> VolumeClass | None:
    """A class that was made again for another plugin isn't that of the old one's disks."""
    disk = state.lifecycle.disk_of(volume)
    found = state.classes.get(disk.class_name) if disk is not None else None
    return found if found is not None and found.plugin_id == volume.plugin_id else None


def volumes_of(state: State, name: str) -> Iterator[Volume]:
    """The registered volumes on the class's disks."""
    for disk in state.lifecycle.disks_of_class(name):
        first = state.first_on_disk(disk.plugin_id, disk.external_id)
        if first is not None and class_of(state, first) is not None:
            yield first
            yield from state.sharing_disk(first, state.volume_count())


def snapshot_parameters(state: State, volume: Volume) -> dict[str, str]:
    """The parameters of all the volume's snapshots: those of its class, and over them its own."""
    its, facts = class_of(state, volume), state.facts.get(facts_id(volume.namespace, volume.id))
    own = parameters_of_words(facts.values.get(SNAPSHOT_PARAMETERS.name, "")) if facts is not None else {}
    return (guarded(its).snapshot_parameters if its is not None else {}) | own


def parameters_of_words(words: str) -> dict[str, str]:
    """Reads `KEY=VALUE,KEY=VALUE`. Raises ValueError."""
    pairs = [pair.strip().partition("=") for pair in words.split(",")] if words else []
    if not all(key and equals for key, equals, _ in pairs):
        raise ValueError('write them like "KEY=VALUE,KEY=VALUE"')
    return {key: value for key, _, value in pairs}


# Rights.


def _acl_of_node(state: State, rights: Rights) -> Acl:
    """The rights from the policy of the node whose secret the caller showed; none for other callers."""
    node_id = state.access.node_of(rights.node_secret_hash)
    return state.access.acl_of_node(node_id) if node_id else Acl()


def usable_namespaces(state: State, rights: Rights) -> list[str]:
    """The namespaces whose classes the caller may see."""
    own = _acl_of_node(state, rights)
    names = (row.name for row in state.namespace_rows)
    return [name for name in names if rights.acl.allows_one(_OF_VOLUMES, name) or own.allows(MOUNT, name)]


def node_may_delete(state: State, rights: Rights, namespace: str, id: str) -> bool:
    """Whether the caller is a node that may mount the volume, and its class lets an engine's remove delete it."""
    volume, making = state.volume(namespace, id), state.lifecycle.creating(namespace, id)
    its = state.classes.get(making.class_name) if making else class_of(state, volume) if volume else None
    acl = _acl_of_node(state, rights)
    may_mount = acl.allows(MOUNT, namespace) and owner_allows(state, acl, namespace, id, MOUNT)
    return its is not None and its.delete_on_remove and may_mount


# New volumes.


def size_refusal(its: VolumeClass | None, size: int) -> Refusal | None:
    if its is None or not 0 < its.max_size < size:
        return None
    largest = f"the largest of class {its.name} is {exactly(its.max_size)}"
    return Refusal(400, f"validation: the requested capacity is {exactly(size)}, and {largest}")


def filled(state: State, given: Volume, class_name: str) -> tuple[Volume, Root | None] | Refusal:
    """The whole definition of a new volume of a class."""
    its = state.classes.get(class_name)
    if its is None:
        return not_found(class_name)
    if not its.serves(given.namespace):
        return Refusal(403, f"validation: class {its.name} doesn't serve namespace {quoted(given.namespace)}")
    if stated := _overrides(its, given):
        return Refusal(400, f"validation: a volume of a class takes these from it; leave out: {', '.join(stated)}")
    usual = _source_size(state, its, given) if given.snapshot_id or given.clone_id else 0
    if isinstance(usual, Refusal):
        return usual
    low, high = given.requested_capacity_min, given.requested_capacity_max
    if 0 < low < usual:
        return Refusal(
            400, f"validation: the requested capacity is {exactly(low)}, and its source has {exactly(usual)}"
        )
    if not low and lives.in_force(state):
        low = _size_unasked(state, its, given, usual)
    low = low or usual or min(its.default_size, high or its.default_size)
    if refusal := size_refusal(its, max(low, high)):
        return refusal
    volume = replace(
        given,
        name=given.name or given.id,
        plugin_id=its.plugin_id,
        parameters=its.parameters,
        secrets=its.secrets,
        requested_capabilities=its.capabilities,
        mount_options=its.mount_options,
        requested_topologies=its.topologies,
        requested_capacity_min=low,
        requested_capacity_max=high or (0 if low else its.max_size),
    )
    return volume, _root(its)


def _size_unasked(state: State, its: VolumeClass, given: Volume, source_size: int) -> int:
    """The size of a volume whose request names none; 0 leaves it to the driver."""
    snapshot = state.lifecycle.snapshot(its.plugin_id, given.snapshot_id)
    if source_size and (snapshot is None or sizes.of_source(state, snapshot)):
        return source_size
    limit = given.requested_capacity_max or its.max_size
    # Some drivers make the largest disk if they get only a limit. And a snapshot's own size would be full at once.
    default = its.default_size or (_USUAL_SIZE if limit or source_size else 0)
    return max(source_size, min(default, limit or default))


def _overrides(its: VolumeClass, given: Volume) -> list[str]:
    """A request can't add to a class: a parameter could send the class's secrets elsewhere."""
    request = given.requested_topologies
    stated = {
        "PluginID": given.plugin_id not in ("", its.plugin_id),
        "Parameters": given.parameters,
        "Secrets": given.secrets,
        "RequestedCapabilities": given.requested_capabilities,
        "AccessMode": given.access_mode,
        "AttachmentMode": given.attachment_mode,
        "MountOptions": given.mount_options not in (None, MountOptions()),
        "RequestedTopologies": request is not None and (request.required or request.preferred),
    }
    return [name for name, is_so in stated.items() if is_so]


def _source_size(state: State, its: VolumeClass, given: Volume) -> int | Refusal:
    """0 if it is unknown. A class copies only what the registry knows: rights can be checked on nothing else."""
    if given.snapshot_id:
        if (snapshot := state.lifecycle.snapshot(its.plugin_id, given.snapshot_id)) is not None:
            return max(snapshot.size, sizes.of_source(state, snapshot)) if lives.in_force(state) else snapshot.size
    elif (source := state.first_on_disk(its.plugin_id, given.clone_id)) is not None:
        return sizes.for_a_copy_of(state, source) if lives.in_force(state) else source.capacity
    kind = "snapshot" if given.snapshot_id else "volume with the external ID"
    named = quoted(given.snapshot_id or given.clone_id)
    return Refusal(404, f"validation: plugin {its.plugin_id} of class {its.name} has no {kind} {named}")


def follow_root(state: State, old: VolumeClass, new: VolumeClass) -> None:
    """Hand a class's changed owner, group and mode to those of its disks that had the former ones. A node applies them
    only to a directory that is still new, so this mends the volumes that a mistyped owner kept from their first mount.
    """
    changed = [name for name in ("owner", "group", "mode") if getattr(old, name) != getattr(new, name)]
    for disk in state.lifecycle.disks_of_class(new.name) if changed and lives.in_force(state) else ():
        if disk.root is not None and disk.plugin_id == new.plugin_id:
            taken = {name: getattr(new, name) for name in changed if getattr(disk.root, name) == getattr(old, name)}
            state.lifecycle.put_disk(replace(disk, root=replace(disk.root, **taken)))
            for attachment in state.attachments.of_volume(disk.plugin_id, disk.external_id):
                state.attachments.touch(attachment.node_id, state.index)


def _root(its: VolumeClass) -> Root | None:
    """Only a writer can make the subdirectory."""
    writes = (one for one in its.capabilities if not one.access_mode.endswith("reader-only"))
    if not any(one.attachment_mode == "file-system" for one in writes):
        return None
    return Root(SUBDIRECTORY, its.owner, its.group, its.mode)
