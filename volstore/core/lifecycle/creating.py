"""Creates: the checks before any call, the driver's name of a disk, and the volume that a result becomes."""

from __future__ import annotations

from msgspec.structs import replace

from volstore.common import refusals
from volstore.core.attachments.claiming import reaches
from volstore.core.classes.use import filled
from volstore.core.facts.values import set_facts
from volstore.core.failover.settings import set_failover
from volstore.core.kept import reverting, taken_names
from volstore.core.lifecycle import (
    clean_ups,
    expanding,
    guards,
    lives,
    names,
    operations,
    parameters,
    placement,
    sizes,
    texts,
)
from volstore.core.lifecycle.rows import (
    CANCELLED,
    CREATE,
    CREATE_VOLUME,
    DONE,
    FAILED,
    LEAKED,
    NEVER,
    QUEUED,
    CallResult,
    Disk,
    FullOperation,
    Root,
    VolumeOperation,
    full_operation,
    full_snapshot,
)
from volstore.core.nodes.executors import executors
from volstore.core.nodes.plugins import put_plugin
from volstore.core.nodes.rows import Plugin
from volstore.core.rules import Refusal, quoted, short
from volstore.core.state import State
from volstore.core.store.frozen import NOTHING
from volstore.core.volumes.commands import RegisterVolumesV4, merge_form_refusal, put_volume
from volstore.core.volumes.rows import ACCESS_MODES_TODAY, REDACTED, Topology, TopologyRequest, Volume

MOST_COPIES = 3
"""How often a copy is begun before its create fails."""


def missing_refusal(given: Volume) -> Refusal | None:
    """Nomad's list of what a definition lacks."""
    faults = {
        "missing volume id": not given.id,
        "missing plugin id": not given.plugin_id,
        "only one of snapshot_id and clone_id is allowed": given.snapshot_id and given.clone_id,
        "must include at least one capability block": not given.requested_capabilities,
    }
    found = [text for text, is_so in faults.items() if is_so]
    return Refusal(400, f"validation: {', '.join(found)}") if found else None


def _form_refusal(given: Volume) -> Refusal | None:
    if refusal := missing_refusal(given):
        return refusal
    if not given.name:
        return Refusal(400, "validation: missing Name: the plugin needs a name for the volume")
    if 0 < given.requested_capacity_max < given.requested_capacity_min:
        return Refusal(400, "validation: LimitBytes cannot be less than RequiredBytes")
    form = merge_form_refusal(given, as_nomad=True)
    for wanted in given.requested_capabilities:
        if wanted.access_mode and wanted.access_mode not in ACCESS_MODES_TODAY:
            return Refusal(400, f"validation: unknown volume access mode: {short(wanted.access_mode)} ({form})")
    if form is None and given.mount_options is not None and given.mount_options.mount_flags == (REDACTED,):
        form = f"validation: the mount flag {REDACTED} is what a read shows: give the flags themselves"
    return None if form is None else Refusal(400, form)


def planned(
    state: State, given: Volume, class_name: str, empty: tuple[str, ...], node_id: str
) -> VolumeOperation | Refusal:
    """The operation that would make a volume with a new ID, without a name for the driver yet. `node_id`: the node
    that must reach it."""
    root = None
    if class_name:
        whole = filled(state, given, class_name)
        if isinstance(whole, Refusal):
            return whole
        given, root = whole
    if refusal := _form_refusal(given):
        return refusal
    if state.namespace(given.namespace) is None:
        return Refusal(400, f"validation: volume {given.id} is in nonexistent namespace {short(given.namespace)}")
    if state.plugin_row(given.plugin_id) is None:
        return Refusal(400, f"no CSI plugin named: {short(given.plugin_id)} could be found", refusals.NO_PLUGIN)
    request = given.requested_topologies
    if node_id and (near := placement.topology_of(state, node_id, given.plugin_id)) is not None:
        if request is not None and request.required and not reaches(near, request.required):
            return Refusal(409, f"validation: node {node_id} is outside the required topology of volume {given.id}")
        request = TopologyRequest((near,), (near,))
    one = VolumeOperation(
        kind=CREATE,
        call=CREATE_VOLUME,
        plugin_id=given.plugin_id,
        namespace=given.namespace,
        volume_id=given.id,
        name=given.name,
        volume=replace(given, secrets=NOTHING, external_id="", capacity=0, context=NOTHING, topologies=()),
        empty=empty,
        topologies=request,
        secrets=given.secrets,
        class_name=class_name,
        root=root,
        place=request.required if request is not None else (),
    )
    placed = _with_source(state, one, given) if one.copies else one
    return placed if isinstance(placed, Refusal) or not lives.in_force(state) else _completed(state, placed, given)


def _completed(state: State, plan: VolumeOperation, given: Volume) -> FullOperation | Refusal:
    """With what a create knows since level 10: its source's size, its directory, and the places of the nodes."""
    create, lifecycle = full_operation(plan), state.lifecycle
    if (snapshot := lifecycle.snapshot(create.plugin_id, given.snapshot_id)) is not None:
        source_size = max(snapshot.size, sizes.of_source(state, snapshot))
        create = replace(create, source_size=source_size, must_grow=full_snapshot(snapshot).must_grow)
    elif given.clone_id and (source := state.first_on_disk(create.plugin_id, given.clone_id)) is not None:
        disk = lifecycle.disk_of(source)
        create = replace(
            create, source_size=sizes.for_a_copy_of(state, source), must_grow=bool(disk and disk.expand_to)
        )
    if 0 < given.requested_capacity_max < create.source_size:
        largest = f"the largest capacity of volume {given.id} is {sizes.exactly(given.requested_capacity_max)}"
        return Refusal(400, f"validation: {largest}, and its source has {sizes.exactly(create.source_size)}")
    if create.topologies is None or not (create.topologies.required or create.topologies.preferred):
        create = replace(create, offered=placement.offered(state, create.plugin_id, create.place))
    create = replace(create, directory=parameters.directory_of(create))
    return parameters.refusal(state, create) or create


def _with_source(state: State, one: VolumeOperation, given: Volume) -> VolumeOperation | Refusal:
    """A copy is made where its source is, and its files are in the same subdirectory."""
    place: tuple[Topology, ...] = ()
    home = subdirectory = ""
    if given.clone_id:
        if bar := guards.barred(state, given.plugin_id, given.clone_id):
            return Refusal(409, f"volume {quoted(given.clone_id)} can't be cloned now: {guards.bar_words(bar)}")
        if source := state.first_on_disk(given.plugin_id, given.clone_id):
            place = source.topologies
        if disk := state.lifecycle.disks.get((given.plugin_id, given.clone_id)):
            home, subdirectory = disk.home, (disk.root or Root()).subdirectory
    else:
        name = quoted(given.snapshot_id)
        if drop := state.lifecycle.dropping(given.plugin_id, given.snapshot_id, state.log_time):
            return Refusal(409, f"validation: snapshot {name} is deleted by operation {drop.id}")
        if snapshot := state.lifecycle.snapshot(given.plugin_id, given.snapshot_id):
            if not snapshot.ready:
                return Refusal(409, f"snapshot {name} isn't ready yet: repeat this when it is")
            place, home, subdirectory = snapshot.place, snapshot.home, snapshot.subdirectory
    root = replace(one.root or Root(), subdirectory=subdirectory)
    return replace(one, place=place or one.place, home=home, root=root if root != Root() else None)


def plugin_refusal(state: State, plugin_id: str, needs: tuple[str, ...], how: str = "") -> Refusal | None:
    unsupported = f"plugin does not support creating volumes{how}"
    return placement.plugin_refusal(state, plugin_id, needs, unsupported, no_controller="plugin has no controller")


def start_refusal(state: State, one: VolumeOperation) -> Refusal | None:
    """The refusal of a planned create that joins no other."""
    how = "" if not one.copies else " as clones" if one.volume and one.volume.clone_id else " from a snapshot"
    refusal = plugin_refusal(state, one.plugin_id, placement.abilities(one), how)
    if refusal is not None or one.class_name:
        return refusal
    disk = state.lifecycle.disk_named(one.plugin_id, one.name)
    other = state.first_on_disk(disk.plugin_id, disk.external_id) if disk else None
    if other is not None and other.namespace == one.namespace:
        return name_refusal(one, other.id)
    making = state.lifecycle.naming(one.plugin_id, one.name, state.log_time, snapshot=False)
    if making is not None and making.kind == CREATE and not making.ended and making.namespace == one.namespace:
        return name_refusal(one, making.volume_id) if making.volume_id != one.volume_id else None
    return None


def name_refusal(one: VolumeOperation, other_id: str) -> Refusal:
    text = texts.INCOMPATIBLE.format(name=quoted(one.name))
    return Refusal(409, f"{text}: volume {other_id} has this name, and the plugin would give both the same disk")


def begin(state: State, one: VolumeOperation) -> str:
    return operations.begin(state, name_place(state, one) or replace(one, csi_name=names.generated(state, one)))


def name_place(state: State, one: VolumeOperation) -> VolumeOperation | None:
    """The create with the user's name for the driver, at the place where a disk of that name would be; None if it needs
    a generated name."""
    if not _keeps_name(state, one):
        return None
    kept = state.lifecycle.disk_named(one.plugin_id, one.name) or next(iter(_given_up(state, one)), None)
    if kept is None or not kept.home:
        return _at_its_namesake(state, replace(one, csi_name=one.name))
    # A deregistered or leaked disk has the name, and only its own host may know it.
    there = placement.topology_of(state, kept.home, one.plugin_id)
    if there is None or (one.place and not reaches(there, one.place)):
        return None
    return replace(one, csi_name=one.name, home=kept.home, place=(there,))


def _at_its_namesake(state: State, create: VolumeOperation) -> VolumeOperation | None:
    """Many drivers use the name as the ID. If a registered disk has that ID, the create must go where that disk lies:
    another host would make a second disk with the same ID, and the registry can't tell the two apart. None if the
    create needs a generated name instead."""
    place = _place_of(state, create.plugin_id, create.name) if lives.in_force(state) else ()
    if not place:
        return create
    is_within = not create.place or any(reaches(topology, create.place) for topology in place)
    if not is_within or lives.owner(state, create.plugin_id, create.name) != create.namespace:
        return None
    disk = state.lifecycle.disks.get((create.plugin_id, create.name))
    return replace(create, place=place, home=disk.home if disk is not None else "")


def _place_of(state: State, plugin_id: str, external_id: str) -> tuple[Topology, ...]:
    """Where a disk that is registered or kept lies; () if anywhere, or if nobody knows."""
    kept = (row.volume for row in state.kept.on_disk(plugin_id, external_id))
    volume = state.first_on_disk(plugin_id, external_id) or next(kept, None)
    disk = state.lifecycle.disks.get((plugin_id, external_id))
    at_home = placement.topology_of(state, disk.home, plugin_id) if disk is not None else None
    return (volume.topologies if volume is not None else ()) or ((at_home,) if at_home else ())


def _is_a_second_disk(state: State, create: VolumeOperation, result: CallResult) -> bool:
    """Whether the answer has the ID of a known disk, but lies somewhere else."""
    known = _place_of(state, create.plugin_id, result.id) if lives.in_force(state) and result.topologies else ()
    return bool(known) and not _overlap(known, result.topologies)


def _overlap(some: tuple[Topology, ...], others: tuple[Topology, ...]) -> bool:
    """A topology may have fewer segments than another of the same place, or more."""
    return any(reaches(topology, others) for topology in some) or any(reaches(topology, some) for topology in others)


def _given_up(state: State, create: VolumeOperation) -> list[VolumeOperation]:
    """The namespace's earlier creates under the same plain name that have left their disk alone. That disk may hold
    older data, so a new create must reach it, and not make an empty disk under another name."""
    held = state.lifecycle.holding_disk_name(create.plugin_id, create.name, state.log_time)
    ended = [other for other in held if other.kind == CREATE and other.ended and not other.partner]
    return [other for other in ended if other.namespace == create.namespace] if lives.in_force(state) else []


def _keeps_name(state: State, one: VolumeOperation) -> bool:
    """Whether the driver gets the user's name, as from Nomad. A disk that has it already then becomes the volume.

    That is wrong for a copy and a class's volume, which must be new, and for a disk that may land outside its topology,
    which is then deleted.
    """
    if one.class_name or one.copies or taken_names.is_in_bin(state, one.plugin_id, one.name):
        return False
    if one.place and not placement.fitting(executors(state, one.plugin_id, *placement.abilities(one)), one.place):
        return False
    lifecycle, now = state.lifecycle, state.log_time
    disk = lifecycle.disk_named(one.plugin_id, one.name)
    if disk is not None and (disk.namespace != one.namespace or state.first_on_disk(one.plugin_id, disk.external_id)):
        return False
    # Some drivers keep disks and snapshots in one directory, and older snapshots have their users' names.
    is_unfit = not names.suits_drivers(one.name) or lifecycle.has_csi_name(one.plugin_id, one.name)
    # On a share, the name may be that of a directory that holds other disks.
    is_unfit = is_unfit or bool(lifecycle.disks_around(one.plugin_id, parameters.directory_of_name(one)))
    if is_unfit and disk is None and lives.in_force(state):
        return False
    # Many drivers use the name as the ID, so a late delete of that ID would hit the new disk.
    is_held = len(lifecycle.holding_disk_name(one.plugin_id, one.name, now)) > len(_given_up(state, one))
    return not is_held and lifecycle.barring(one.plugin_id, one.name, now) is None


def succeeded(state: State, one: VolumeOperation, result: CallResult) -> None:
    given = one.volume
    assert given is not None
    disk = state.lifecycle.disks.get((one.plugin_id, result.id))
    other = state.first_on_disk(one.plugin_id, result.id)
    owner = other or disk
    is_in_bin = any(row.in_bin for row in state.kept.on_disk(one.plugin_id, result.id))
    if lives.in_force(state) and _is_local(one, result):  # only this host can remove or find the disk
        one = replace(one, home=one.executor, place=result.topologies)
    if _is_a_second_disk(state, one, result):
        clean_ups.leak(state, one, f"it has the ID {quoted(result.id)} of a disk in another place: choose another name")
    elif one.cancelled:
        found = "" if owner else result.id
        if disk is not None and lives.in_force(state):
            state.lifecycle.put_disk(replace(disk, late_until=max(disk.late_until, one.late_until)))
        clean_ups.abandon(state, replace(one, doubt=False), CANCELLED, cancellation(one), found)
    elif owner is not None and (owner.namespace != one.namespace or is_in_bin) and one.csi_name == one.name:
        operations.rest(state, replace(one, csi_name=names.generated(state, one), doubt=False, late_until=0))
    elif other is not None or (owner is not None and one.csi_name != one.name):
        text = texts.INCOMPATIBLE.format(name=quoted(one.name))
        operations.end(state, one, FAILED, Refusal(409, f"{text}: the plugin answered with another volume's disk"))
    elif _is_outside(one, result):
        text = f"validation: plugin {one.plugin_id} made volume {one.volume_id} outside its required topology"
        if one.csi_name != one.name:
            clean_ups.abandon(state, one, FAILED, Refusal(400, text), result.id)
        elif disk is not None:
            operations.end(state, one, FAILED, Refusal(400, text))
        else:
            clean_ups.leak(state, replace(one, external_id=result.id), f"{text}; it may be older, so it isn't deleted")
    elif refusal := reverting.late_refusal(state, one) or taken_names.answer_refusal(state, one, result.id):
        clean_ups.abandon(state, one, FAILED, refusal, result.id)
    else:
        _register(state, one, given, result, disk)


def cancellation(one: VolumeOperation) -> Refusal:
    return Refusal(409, f"validation: operation {one.id} was cancelled")


def _is_local(create: VolumeOperation, result: CallResult) -> bool:
    """Whether the disk may lie on the host whose controller has made it."""
    return bool(result.topologies) and reaches(create.executor_at, result.topologies)


def _is_outside(one: VolumeOperation, result: CallResult) -> bool:
    required = one.topologies.required if one.topologies is not None else ()
    return bool(required and result.topologies) and not _overlap(required, result.topologies)


def _register(state: State, one: VolumeOperation, given: Volume, result: CallResult, kept: Disk | None) -> None:
    """`kept`: the row of a deregistered disk that has become the volume again."""
    if state.plugin_row(one.plugin_id) is None:  # its last instance has left since the call
        put_plugin(state, Plugin(id=one.plugin_id, modify_index=state.index, touch_index=state.index))
    given = replace(
        given,
        secrets=one.secrets,
        external_id=result.id,
        capacity=result.size,
        context=result.context,
        topologies=result.topologies,
    )
    volume: Volume
    if (reverted := reverting.volume_of(state, one)) is not None:
        volume = reverting.swap_disk(state, reverted, one, result)
    else:
        volume = put_volume(state, given, RegisterVolumesV4((), empty={(given.namespace, given.id): one.empty}))
        set_failover(state, volume, one.failover)
    made = Disk(
        plugin_id=one.plugin_id,
        external_id=result.id,
        namespace=one.namespace,
        volume_id=one.volume_id,
        class_name=one.class_name,
        root=one.root,
        home=one.executor if _is_local(one, result) else "",
        asked=sizes.asked_of_driver(one),
    )
    disk = _with_life(state, one, made, kept, result) if lives.in_force(state) else kept or made
    late_until = max(disk.late_until, one.late_until)
    state.lifecycle.put_disk(replace(disk, volume_id=one.volume_id, csi_name=one.csi_name, late_until=late_until))
    set_facts(state, volume, full_operation(one).facts)
    if lives.in_force(state):
        one = replace(one, partner=_grow_if_too_small(state, one, volume))
    operations.end(state, replace(one, external_id=result.id, late_until=0), DONE)


def _with_life(state: State, plan: VolumeOperation, made: Disk, kept: Disk | None, result: CallResult) -> Disk:
    """The disk's row since level 10. The leaks that the disk explains end here."""
    create = full_operation(plan)
    size = result.size or made.asked[0]
    is_known = result.size or not (create.copies or names.why_maybe_older(create))
    disk = lives.begun(state, made, kept, size if is_known else 0)
    chosen = create.directory if plan is create else parameters.unfilled_directory(parameters.given_to(plan))
    directory = chosen or (parameters.directory_of_name(create) if create.csi_name == create.name else "")
    disk = replace(disk, directory=directory or disk.directory, home=made.home or disk.home)
    if create.must_grow or 0 < create.source_size < size:  # a copied file system keeps its size
        disk = replace(disk, expand_to=size)
    for earlier in _given_up(state, create) if create.csi_name == create.name else ():
        if earlier.home in ("", disk.home):
            disk = replace(disk, late_until=max(disk.late_until, earlier.late_until))
            if earlier.state == LEAKED:
                operations.end(
                    state, earlier, CANCELLED, Refusal(409, f"its disk has become volume {create.volume_id}")
                )
    return disk


def _grow_if_too_small(state: State, create: VolumeOperation, volume: Volume) -> str:
    """Some drivers give a copy the size of its source, whatever was asked. Returns the ID of the expansion, if any."""
    low, high = sizes.asked_of_driver(create)
    if not (create.copies and 0 < volume.capacity < low):
        return ""
    if expanding.expansion_refusal(state, volume, low, high, waits=True) is not None:
        return ""
    return expanding.begin(state, volume, low, high)


def begin_again(state: State, one: VolumeOperation) -> None:
    """The attempt of a copy or a snapshot may have stopped halfway, and the driver would then answer a repetition with
    the half. So that is removed, and the copy is made under a new name."""
    if lives.in_force(state) and names.why_maybe_older(one):  # it can't be removed, and a new name may not leave it
        clean_ups.abandon(state, one, FAILED, Refusal(502, one.error))
        return
    if one.rounds + 1 >= MOST_COPIES:
        text = f"the {'snapshot' if one.of_snapshot else 'copy'} was begun {MOST_COPIES} times: {one.error}"
        clean_ups.abandon(state, one, FAILED, Refusal(502, text))
        return
    partner = clean_ups.begin(state, one, resumes=True)
    again = replace(one, csi_name=names.generated(state, one), rounds=one.rounds + 1, doubt=False, late_until=0)
    operations.store(state, replace(again, state=QUEUED, not_before=NEVER, partner=partner))
