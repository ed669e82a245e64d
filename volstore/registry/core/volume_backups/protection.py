"""Refuses the settings by which a protected volume would get fewer backups, or keep its backups for less time."""

from collections.abc import Iterable, Mapping

from volstore.protocol.backup_options import Thinning, thinning_of_words
from volstore.protocol.volume_facts import BACKUP_SCHEDULE, BACKUP_THINNING
from volstore.registry.core.classes.rows import Schedule
from volstore.registry.core.facts.values import advice, own_facts, protection_refusal, protects
from volstore.registry.core.kept.safeguards import protected_volumes
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.rules import Refusal
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.state import State
from volstore.registry.core.store import levels
from volstore.registry.core.volume_backups import catalogue, settings
from volstore.registry.core.volumes.rows import Volume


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
        present = (saved for row in catalogue.repositories_of(state, volume) for saved in row.staying)
        return any(saved.listed_at < state.log_time - new.keep for saved in present)
    if own := facts.get(BACKUP_THINNING.name):
        thinning = thinning_of_words(own)
    counts = zip(thinning, settings.thinning_of(state, volume), strict=True)
    return new == OFF or new.keep < old.keep or new.every > old.every or any(now < was for now, was in counts)


def facts_refusal(state: State, volume: Volume, values: Mapping[str, str]) -> Refusal | None:
    """Check the well-formed facts of a request. The same request may lift the volume's protection."""
    target = state.volume_backups.targets.get(volume.namespace)
    if target is None or not state.has(levels.PROTECTION_COVERS_BACKUPS):
        return None
    facts = own_facts(state, volume) | dict(values)
    thinning = thinning_of_words(state.volume_backups.options_of(volume.namespace).thinning)
    if not _is_weakened(state, volume, facts, target.schedule, thinning):
        return None
    names = [name for name in names_of(state, [volume]) if name.id != volume.id or protects(state, name, facts)]
    return _explained(first_refusal(state, names), f"volume {volume.id} would have fewer backups")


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
