"""Refuses each change by which a protected volume's backups would cover less: it would get fewer backups, keep them for
less time, or have backups that lack files or aren't of one moment."""

from collections.abc import Iterable, Mapping
from operator import attrgetter

from msgspec.structs import replace

from volstore.protocol.backup_options import Thinning, excluded_patterns, thinning_of_words
from volstore.protocol.volume_facts import (
    BACKUP_EXCLUDE,
    BACKUP_PAUSE,
    BACKUP_SCHEDULE,
    BACKUP_THINNING,
    CLASS,
    NEVER_PAUSE,
    PROTECTED,
)
from volstore.registry.core.classes.rows import Schedule, VolumeClass, backup_pause_of, guarded
from volstore.registry.core.classes.use import volumes_of
from volstore.registry.core.facts.values import advice, facts_of, own_facts, protection_refusal, protects
from volstore.registry.core.kept.safeguards import protected_volumes
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.rules import Refusal
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.volume_backups import catalogue, settings
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.core.volumes.validation import modes_and_capabilities


def names_of(state: State, volumes: Iterable[Volume]) -> list[Volume]:
    """All names of a disk in one namespace have the same backups, so the protection of any of them counts."""
    return [name for one in volumes for name in state.on_disk_in(one.plugin_id, one.external_id, one.namespace)]


def first_refusal(state: State, volumes: Iterable[Volume]) -> Refusal | None:
    return next(filter(None, (protection_refusal(state, volume) for volume in volumes)), None)


def _is_weakened(state: State, volume: Volume, facts: Mapping[str, str], usual: Schedule, thinning: Thinning) -> bool:
    """Whether the volume loses backups with these facts, in a namespace with this schedule and this thinning."""
    old = settings.schedule_of(state, volume)
    new = settings.schedule_of_words(facts.get(BACKUP_SCHEDULE.name, "")) or usual
    if old == OFF:  # Without a schedule nothing is pruned, so the volume may have backups of any age.
        if new == OFF or settings.why_not_scheduled(state, volume):
            return False
        return _would_prune(state, volume, new)
    if own := facts.get(BACKUP_THINNING.name):
        thinning = thinning_of_words(own)
    counts = zip(thinning, settings.thinning_of(state, volume), strict=True)
    return new == OFF or new.keep < old.keep or new.every > old.every or any(now < was for now, was in counts)


def _would_prune(state: State, volume: Volume, schedule: Schedule) -> bool:
    present = (saved for row in catalogue.repositories_of(state, volume) for saved in row.staying)
    return any(saved.listed_at < state.log_time - schedule.keep for saved in present)


def _loss(state: State, volume: Volume, facts: Mapping[str, str]) -> str:
    """Say what the volume's backups would lose if these were all facts of the volume and its disk, or return ""."""
    thinning = thinning_of_words(state.volume_backups.options_of(volume.namespace).thinning)
    if _is_weakened(state, volume, facts, state.volume_backups.targets.rows[volume.namespace].schedule, thinning):
        return f"volume {volume.id} would have fewer backups"
    if settings.why_not_saved(state, volume):
        return ""
    excluded = set(excluded_patterns(facts.get(BACKUP_EXCLUDE.name, ""))) - set(settings.excluded_of(state, volume))
    is_moved = facts.get("subdirectory", "") not in ("", facts_of(state, volume).get("subdirectory"))
    if is_moved or (excluded and not lives.is_second_name(state, volume)):
        return f"the backups of volume {volume.id} would leave out more files"
    pause = facts.get(BACKUP_PAUSE.name) or backup_pause_of(state.classes.get(facts.get(CLASS.name, "")))
    return _unpaused(volume) if pause == NEVER_PAUSE != settings.pause_of(state, volume) else ""


def _unpaused(volume: Volume) -> str:
    return f"the backups of volume {volume.id} could be inconsistent without a pause"


def _is_guarded(state: State, namespace: str) -> bool:
    return namespace in state.volume_backups.targets.rows and state.has(levels.PROTECTION_COVERS_BACKUPS)


def facts_refusal(state: State, volume: Volume, values: Mapping[str, str]) -> Refusal | None:
    """Check the well-formed facts of a request. The same request may lift the volume's protection."""
    if not _is_guarded(state, volume.namespace):
        return None
    facts = facts_of(state, volume) | dict(values)
    if not (loss := _loss(state, volume, facts)):
        return None
    names = [name for name in names_of(state, [volume]) if name.id != volume.id or protects(state, name, facts)]
    return _explained(first_refusal(state, names), loss)


def modes_refusal(state: State, old: Volume, given: Volume) -> Refusal | None:
    """Check a register's capabilities. A block device gets no backups, and a volume that ceases to be one comes under
    its schedule, which prunes."""
    if not _is_guarded(state, old.namespace) or settings.has_files(old) == settings.has_files(given):
        return None
    new = replace(old, requested_capabilities=modes_and_capabilities(given)[2])
    if settings.schedule_of(state, old) != OFF:
        loss = f"volume {old.id} would get no backups as a block device"
    elif (schedule := settings.schedule_of(state, new)) != OFF and _would_prune(state, old, schedule):
        loss = f"volume {old.id} would have fewer backups"
    else:
        return None
    return _explained(first_refusal(state, names_of(state, [old])), loss)


def succession_refusal(state: State, volume: Volume) -> Refusal | None:
    """Check a deregister, after which the settings of the disk's oldest other name decide about the backups."""
    if not _is_guarded(state, volume.namespace) or lives.is_second_name(state, volume):
        return None
    if not (others := [name for name in names_of(state, [volume]) if name.id != volume.id]):
        return None
    successor = min(others, key=attrgetter("create_index"))
    if not (loss := _loss(state, volume, facts_of(state, successor))):
        if settings.has_files(successor) or settings.schedule_of(state, volume) == OFF:
            return None
        loss = "the disk would get no backups"
    return _explained(first_refusal(state, others), f"with the settings of its other name {successor.id}, {loss}")


def class_refusal(state: State, new: VolumeClass) -> Refusal | None:
    """Check a class's pause, which is its only setting for backups. The same change may lift the class's protection."""
    if backup_pause_of(new) != NEVER_PAUSE or not state.has(levels.PROTECTION_COVERS_BACKUPS):
        return None
    for name in sorted(volumes_of(state, new.name), key=attrgetter("namespace", "id")):
        main = lives.main_name(state, name)
        if not _is_guarded(state, main.namespace) or settings.why_not_saved(state, name):
            continue
        if settings.own(state, main, BACKUP_PAUSE.name) or settings.pause_of(state, main) == NEVER_PAUSE:
            continue
        stays_protected = settings.own(state, name, PROTECTED.name) or guarded(new).protected
        if stays_protected and (refusal := protection_refusal(state, name)):
            return _explained(refusal, _unpaused(main))
    return None


def namespace_refusal(state: State, namespace: str, usual: Schedule, thinning: Thinning) -> Refusal | None:
    """Check a new schedule and thinning for all volumes of the namespace that have none of their own."""
    if not state.has(levels.PROTECTION_COVERS_BACKUPS):
        return None
    for name in _protected_in(state, namespace):
        main = lives.main_name(state, name)
        if main.namespace == namespace and _is_weakened(state, main, own_facts(state, main), usual, thinning):
            own = advice("volume backup schedule", main)
            why = f"volume {main.id} would have fewer backups, unless it has settings of its own ({own})"
            return _explained(protection_refusal(state, name), why)
    return None


def removal_refusal(state: State, namespace: str) -> Refusal | None:
    """Check that the namespace's target may be removed or made read-only, which ends the volumes' own schedules too."""
    if not state.has(levels.PROTECTION_COVERS_BACKUPS):
        return None
    for name in _protected_in(state, namespace):
        if settings.schedule_of(state, lives.main_name(state, name)) != OFF:
            return _explained(protection_refusal(state, name), f"volume {name.id} would get no further backups")
    return None


def _protected_in(state: State, namespace: str) -> list[Volume]:
    """The namespace's protected volumes that are registered, sorted so that every server names the same one."""
    ids = sorted({volume.id for volume in protected_volumes(state) if volume.namespace == namespace})
    registered = filter(None, (state.volume(namespace, id) for id in ids))
    return [volume for volume in registered if protection_refusal(state, volume)]


def _explained(refusal: Refusal | None, why: str) -> Refusal | None:
    if refusal is None:
        return None
    return refusal._replace(text=f"validation: {why}, and {refusal.text.removeprefix('validation: ')}")
