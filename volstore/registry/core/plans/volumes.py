"""The step of a plan that gives a volume a whole definition, whether the volume is new, registered, kept or moved."""

from collections.abc import Collection
from typing import Any

from msgspec.structs import replace

from volstore.protocol.volume_facts import BY_NAME, CLASS, FAILOVER
from volstore.registry.core.acl.callers import Rights, may_mount
from volstore.registry.core.belongings import remove_volume
from volstore.registry.core.facts import values as facts
from volstore.registry.core.facts.commands import values_refusal
from volstore.registry.core.failover.rules import set_failover
from volstore.registry.core.history.changes import BROUGHT_BACK, REQUEST
from volstore.registry.core.kept import keeping
from volstore.registry.core.kept.rows import DEREGISTERED
from volstore.registry.core.lifecycle import guards
from volstore.registry.core.lifecycle.actions import expanding, registering
from volstore.registry.core.lifecycle.commands import RegisterAndExpand
from volstore.registry.core.lifecycle.disks import disk_rights, lives
from volstore.registry.core.lifecycle.queue import operations, placement
from volstore.registry.core.rules import Refusal
from volstore.registry.core.schedules import giving
from volstore.registry.core.state import State
from volstore.registry.core.store.frozen import Frozen
from volstore.registry.core.volume_backups import protection
from volstore.registry.core.volumes import labels, merging, stored_secrets
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import Key, Volume, dates, with_extras
from volstore.registry.core.volumes.validation import merge_form_refusal

OF_ITS_MAKING = ("parameters", "clone_id", "snapshot_id", "topologies", "requested_topologies")
"""These fields say how and where a disk was made. If it was made here, a revert or a delete relies on them."""
_OF_ITS_USE = ("access_mode", "attachment_mode", "read_claims", "write_claims", "past_claims")
_SENT_WITH_SECRETS = ("secrets", "mount_options", "context", "parameters")


class SetVolume(Frozen, frozen=True, tag="set-volume"):
    """Give a volume this definition and these labels and facts, and remove whatever they lack. Only the facts of the
    disk stay unless `facts` names them, because the disk may have further volumes.

    Unless it `arrives`, the volume is registered, and keeps its disk. An arriving volume displaces the volume that has
    its ID, which is then deregistered. It takes the place of the registered volume `former`, or of the kept volume with
    the key `kept`, if one of these is given. With `keeps_capacity`, the capacity is the driver's word, and stays.
    """

    volume: Volume
    facts: dict[str, str]
    arrives: bool = False
    former: Key | None = None
    kept: str = ""
    keeps_capacity: bool = False

    @property
    def key(self) -> Key:
        return self.volume.namespace, self.volume.id

    @property
    def register(self) -> RegisterAndExpand:
        return RegisterAndExpand((replace(self.volume, capacity=0) if self.keeps_capacity else self.volume,))


def source_of(state: State, step: SetVolume) -> Volume | None:
    """The volume that the step continues. Ask this before any volume has departed."""
    if step.kept:
        row = state.kept.get(step.kept)
        return row.volume if row else None
    key = step.former if step.arrives else step.key
    return state.volume(*key) if key else None


def row_of(state: State, step: SetVolume, source: Volume | None) -> Volume:
    given = labels.given_with(step.volume, step.facts)
    row = merging.row_to_store(state, None, given, RegisterVolumes((given,)), as_nomad=False)
    if source is None:
        return row
    staying: dict[str, Any] = {"capacity": source.capacity} if step.keeps_capacity else {}
    if not step.arrives:
        staying |= {"create_index": source.create_index, "create_time": dates(source)[0]}
        staying |= {name: getattr(source, name) for name in _OF_ITS_USE if source.in_use}
    return with_extras(replace(row, **staying), source.extras)


def _changed_facts(state: State, step: SetVolume) -> dict[str, str]:
    stored = None if step.arrives else state.volume(*step.key)
    present = facts.facts_of(state, stored) if stored else facts.disk_facts(state.lifecycle.disk_of(step.volume))
    wanted = {name: "" for name, fact in BY_NAME.items() if not fact.of_disk} | step.facts
    return {name: value for name, value in wanted.items() if name != labels.FACT and value != present.get(name, "")}


def grows(state: State, step: SetVolume) -> bool:
    is_served = not step.arrives and state.attachments.used and placement.is_served(state, step.volume.plugin_id)
    return is_served and bool(registering.grown_by_register(state, step.register))


def class_after(state: State, step: SetVolume) -> str:
    present = facts.disk_facts(state.lifecycle.disk_of(step.volume))
    return (present | step.facts).get(CLASS.name, "")


def refusal(state: State, step: SetVolume, source: Volume | None) -> Refusal | None:
    """Check the step in a state from which the plan's volumes have departed."""
    given = step.volume
    if form := merge_form_refusal(given):
        return Refusal(400, form)
    if found := (
        merging.plugin_refusal(state, given)
        or merging.namespace_refusal(state, given)
        or guards.register_refusal(state, given)
        or labels.form_refusal(given.id, step.facts.get(labels.FACT, labels.NONE))
    ):
        return found
    row, changed = row_of(state, step, source), _changed_facts(state, step)
    if source is None:
        return values_refusal(state, row, changed)
    if found := _fixed_refusal(state, source, row):
        return found
    if step.arrives:
        is_foreign = source.namespace != row.namespace
        return values_refusal(state, replace(row, namespace=source.namespace), changed) or (
            facts.class_refusal(state.classes.get(class_after(state, step)), row) if is_foreign else None
        )
    loosened = replace(source, capacity=row.capacity, **{name: getattr(row, name) for name in merging.RETAKEN})
    if found := (
        merging.change_refusal(state, loosened, merging.plain(given))
        or protection.modes_refusal(state, source, given)
        or values_refusal(state, source, changed)
    ):
        return found
    if not grows(state, step):
        return None
    stated = merging.stated_capacity(state, source, step.register.volumes[0])
    bounds = given.requested_capacity_min, given.requested_capacity_max
    return expanding.expansion_refusal(state, source, *bounds, waits=True, stated=stated)


def _fixed_refusal(state: State, source: Volume, row: Volume) -> Refusal | None:
    was = replace(source, topologies=source.topologies or merging.required(source))
    changed = [name for name in merging.RETAKEN if (getattr(was, name) or None) != (getattr(row, name) or None)]
    if lives.was_made_here(state, source):
        fixed = [name for name in changed if name in OF_ITS_MAKING] + ["context"] * bool(
            was.context and not row.context
        )
        if fixed:
            why = "its disk was created here with the present values; for others, create a new volume and copy the data"
            return merging.not_updated(source, [f"volume {name} cannot be updated" for name in fixed], why)
    if changed and (use := merging.use_of(state, source)):
        return merging.not_updated(source, [f"volume {name} cannot be updated" for name in changed], use)
    return None


def may_set(state: State, rights: Rights, step: SetVolume) -> bool:
    """The caller needs the rights of a register, also in the namespace from which the volume comes. To put stored
    secrets to a new use, or to change them, it needs the right to mount, which would reveal those secrets anyway."""
    given, source = step.volume, source_of(state, step)
    namespaces = {given.namespace, (source or given).namespace}
    if not all(lives.may_write(rights, namespace) for namespace in namespaces):
        return False
    if source is not None and stored_secrets.has_any(source):
        differs = any((getattr(source, name) or None) != (getattr(given, name) or None) for name in _SENT_WITH_SECRETS)
        if (step.arrives or differs) and not all(may_mount(rights, namespace) for namespace in namespaces):
            return False
    if (kept := state.kept.get(step.kept)) is not None and lives.in_remade_namespace(state, kept):
        return False
    disk = given.plugin_id, given.external_id or given.id
    if step.arrives and not disk_rights.may_add_name(state, rights.acl, given.namespace, *disk):
        return False
    if grows(state, step) and not lives.owner_allows(state, rights.acl, *step.key):
        return False
    return disk_rights.may_set_facts(state, rights.acl, given, _changed_facts(state, step))


def is_kept(state: State, volume: Volume, leaving: Collection[Key]) -> bool:
    """Whether a volume is kept if it is deregistered with the others that are `leaving`. As after a single deregister,
    it isn't if its namespace still has the disk under another ID."""
    names = state.on_disk_in(volume.plugin_id, volume.external_id, volume.namespace)
    return bool(volume.external_id) and all((name.namespace, name.id) in leaving for name in names)


def depart(state: State, volume: Volume, leaving: Collection[Key], *, moves: bool) -> None:
    """Remove a volume. One that moves isn't kept, so its former namespace has no hold on the disk."""
    if moves:
        lives.pin(state, volume)
    elif is_kept(state, volume, leaving):
        keeping.store(state, keeping.as_kept(state, volume, DEREGISTERED))
    giving.drop(state, volume)  # Another volume may get this ID before the schedules follow the command's events.
    remove_volume(state, volume)


def store(state: State, step: SetVolume, source: Volume | None) -> str:
    """Carry out a step that has passed `refusal`. Returns the ID of the expansion that it begins, or ""."""
    given, row, changed = step.volume, row_of(state, step, source), _changed_facts(state, step)
    if is_growing := source is not None and grows(state, step):
        # A growing volume keeps its minimum and maximum until its disk has grown.
        bounds = {name: getattr(source, name) for name in ("requested_capacity_min", "requested_capacity_max")}
        row = replace(row, **bounds)
    if step.arrives and row.external_id and (first := state.first_on_disk(row.plugin_id, row.external_id)):
        lives.pin(state, first)  # All volumes of a plan have one index, which can't tell later who came first.
    if step.arrives and source is not None:
        _take_over(state, step, source, row)
    else:
        state.put_volume(row, None if step.arrives else ())
    if FAILOVER.name in changed:  # The history then has the same words as after a register.
        set_failover(state, row, changed[FAILOVER.name])
    facts.set_facts(state, row, changed)
    for attachment in state.attachments.of_volume(row.plugin_id, row.external_id):
        state.attachments.touch(attachment.node_id, state.index)  # The node needs the volume's new secrets.
    if not is_growing:
        return ""
    id = expanding.begin(state, row, given.requested_capacity_min, given.requested_capacity_max)
    operations.assign(state, row.plugin_id)
    return id


def _take_over(state: State, step: SetVolume, source: Volume, row: Volume) -> None:
    if step.kept:
        state.kept.delete(step.kept, state.index)
    disk, recorder = state.lifecycle.disk_of(row), state.recorder
    if disk is not None and disk.namespace == source.namespace and (step.kept or disk.volume_id == source.id):
        state.lifecycle.put_disk(replace(disk, namespace=row.namespace, volume_id=row.id))
    recorder.begin(recorder.caller, BROUGHT_BACK)
    recorder.name_source(state, step.key, f"the disk {row.external_id} of volume {source.namespace}/{source.id}")
    state.put_volume(row)
    recorder.begin(recorder.caller, REQUEST)
