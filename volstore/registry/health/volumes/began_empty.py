"""Finds the volumes that were created empty, although older data of their name exists.

A service that starts on such a volume looks healthy, so only health can tell its owner of the older data.
"""

from collections.abc import Iterator
from itertools import islice

from volstore.registry.core.kept.rows import REVERTED
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.rows import SECOND
from volstore.registry.core.standbys.rows import DeclaredService
from volstore.registry.core.standbys.states import service_command
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.rows import Saved
from volstore.registry.core.volumes.rows import Key, Volume, dates
from volstore.registry.health.census import Sorting
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label
from volstore.registry.health.services.problems import all_volumes
from volstore.registry.health.volumes.ways_back import Way, from_backups, ways_back

BEGAN_EMPTY = declare(
    "began-empty",
    NOTICE,
    "A volume was created empty, while the bin or the backups have older data of its name.",
    "Stop what uses the volume before you get that data back. If the volume is meant to be new, this notice ends "
    "after a week.",
)
SERVICE_BEGAN_EMPTY = declare(
    "service-began-empty",
    PROBLEM,
    "A service uses a volume that was created empty, while the backups have older data of its name.",
    IN_TEXT,
)
_NOTICED_FOR = 7 * 24 * 3600 * SECOND
_MOST_NOTICES = 20


def _began_empty(state: State, volume: Volume) -> bool:
    has_source = volume.snapshot_id or volume.clone_id
    return lives.was_made_here(state, volume) and lives.has_first_disk(state, volume) and not has_source


def _finding(volume: Volume) -> str:
    """The form in which a service remembers an acceptance. A later volume of the same name has another index."""
    return f"began empty at {volume.create_index}: {volume.id}"


def _is_accepted(state: State, volume: Volume) -> bool:
    """Every service is asked, because only its holder's inventory ties a container's volume to a service."""
    finding = _finding(volume)
    services = (one for one in state.standbys.services if isinstance(one, DeclaredService))
    return any(one.namespace == volume.namespace and finding in one.accepted for one in services)


def may_be_mistake(state: State, volume: Volume, saved: Saved) -> bool:
    """Whether the volume's own backup `saved` is of a disk that began empty, and that the owner hasn't accepted. A
    revert passes such backups on to the new disk, so the former disks in the bin count too. If the backup's disk has
    left the bin, nothing tells how that disk began."""
    former = (row for row in state.kept.named(volume.namespace, volume.id) if row.why == REVERTED)
    disks = [volume, *(row.volume for row in former if saved.time * SECOND < row.date)]
    is_unknown = all(_may_have_come_after(state, one, saved) for one in disks)
    return (is_unknown or any(_began_empty(state, one) for one in disks)) and not _is_accepted(state, volume)


def _may_have_come_after(state: State, volume: Volume, saved: Saved) -> bool:
    """Whether a revert may have given the volume this disk after the backup. A revert counts as a change."""
    is_reverted = lives.born(state, volume.plugin_id, volume.external_id) > volume.create_index
    return is_reverted and dates(volume)[1] // SECOND > saved.time


def _older_ways(state: State, volume: Volume) -> list[Way]:
    """A disk without a class may have been found under its name, and so may not have been empty."""
    disk = state.lifecycle.disk_of(volume)
    if disk is None or not disk.class_name or not _began_empty(state, volume):
        return []
    return [way for way in ways_back(state, volume.namespace, volume.id) if way.is_older]


# The problem, for the volumes of services.


def _volumes_at_risk(state: State, service: Key) -> Iterator[Volume]:
    if not state.standbys.has_queue(service):
        return
    row = state.standbys.service(service)
    accepted = row.accepted if isinstance(row, DeclaredService) else ()
    for volume in {volume.id: volume for volume in all_volumes(state, service)}.values():
        has_older_backups = any(way.is_older for way in from_backups(state, volume, volume))
        if has_older_backups and _finding(volume) not in accepted and _older_ways(state, volume):
            yield volume


def findings(state: State, service: Key) -> tuple[str, ...]:
    """What the service must remember in order to end its present problems of this kind."""
    return tuple(map(_finding, _volumes_at_risk(state, service)))


def of_service(state: State, service: Key) -> Iterator[Problem]:
    stop, start, accept = (service_command(verb, service) for verb in ("stop", "start", "accept"))
    for volume in _volumes_at_risk(state, service):
        ways = _older_ways(state, volume)
        text = (
            f"volume {label((volume.namespace, volume.id))} of a service was created empty, although older data of "
            f"that name is {', and '.join(way.place for way in ways)}. To get that data back, run `{stop}`, then "
            f"{' or '.join(f'`{way.command}`' for way in ways)}, and then `{start}`. If the volume is meant to be new, "
            f"run `{accept}`"
        )
        yield Problem(SERVICE_BEGAN_EMPTY, text, namespace=volume.namespace, volume_id=volume.id)


def of_services(state: State) -> Iterator[Problem]:
    for service in state.standbys.services:
        yield from of_service(state, service.key)


# The notice, for all other volumes.


def _has_namesake(state: State, volume: Volume) -> bool | None:
    """Return True if the volume was created empty, and the bin or the backups have another disk of its name."""
    disk = state.lifecycle.disk_of(volume)
    if disk is None or not disk.class_name or not _began_empty(state, volume):
        return None
    key, life = (volume.namespace, volume.id), catalogue.life_of(state, volume)
    repositories = state.volume_backups.repositories.of_name(*key)
    return bool(state.kept.named(*key)) or any(row.backups and row.disk != life for row in repositories) or None


_WITH_NAMESAKES = Sorting(_has_namesake, lambda state: bool(state.lifecycle.disks))


def notices(state: State, now: int) -> Iterator[Problem]:
    told = {(problem.namespace, problem.volume_id) for problem in of_services(state)}
    volumes = (volume for volume in _WITH_NAMESAKES.volumes(state) if (volume.namespace, volume.id) not in told)
    return islice((found for volume in volumes for found in _notice(state, volume, now)), _MOST_NOTICES)


def _notice(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    ways = "; ".join(map(str, _older_ways(state, volume))) if now - dates(volume)[0] < _NOTICED_FOR else ""
    if ways and not _is_accepted(state, volume):
        name = label((volume.namespace, volume.id))
        text = f"volume {name} was created empty, although older data of that name is {ways}"
        yield Problem(BEGAN_EMPTY, text, namespace=volume.namespace, volume_id=volume.id)


def of_volume(state: State, volume: Volume, now: int) -> list[Problem]:
    """Return the volume's problem, or else its notice."""
    if not _older_ways(state, volume):
        return []
    key = volume.namespace, volume.id
    problems = [one for one in of_services(state) if (one.namespace, one.volume_id) == key]
    return problems or list(_notice(state, volume, now))
