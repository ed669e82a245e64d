"""Lists every place that has data of a volume's name: the bin, the snapshots and the backups, each with its command.

Each of these has a verb of its own, and whoever has tried the wrong verb must not conclude that the data is gone.
"""

from collections.abc import Iterator
from datetime import UTC, datetime
from typing import NamedTuple

from volstore.common.text import command_line
from volstore.registry.core.attachments.reach import has_no_host
from volstore.registry.core.classes.rows import GuardedClass
from volstore.registry.core.facts.values import advice
from volstore.registry.core.kept import snapshot_sources
from volstore.registry.core.kept.commands import suits
from volstore.registry.core.kept.rows import KeptVolume
from volstore.registry.core.lifecycle.disks.lives import in_remade_namespace
from volstore.registry.core.lifecycle.rows import SECOND, is_inconsistent, newest_sound
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue, ownership
from volstore.registry.core.volume_backups.catalogue import Listed
from volstore.registry.core.volumes.rows import Volume, dates

_NAMED = 3
"""Only so many disks in the bin are named, and the backups of so many volumes that have had the name."""


class Way(NamedTuple):
    """`is_older` says that this is the data of an earlier volume of the name, which somebody may miss."""

    place: str
    command: str
    is_older: bool = False

    def __str__(self) -> str:
        return f"{self.place}: {self.command}"


def ways_back(state: State, namespace: str, id: str, *, sees_all: bool = False) -> list[Way]:
    """With `sees_all`, the list also has what a deleted namespace of the same name has left."""
    named, volume = Volume(id, namespace=namespace), state.volume(namespace, id)
    return [
        *_from_the_bin(state, named, volume, sees_all=sees_all),
        *_from_snapshots(state, named, volume),
        *from_backups(state, named, volume, sees_all=sees_all),
    ]


def can_swap(state: State, row: KeptVolume) -> bool:
    """Whether a revert can give this disk to the volume that has its ID now."""
    volume = state.volume(row.namespace, row.volume.id)
    return volume is not None and row.in_bin and suits(state, row, volume)


def _date(seconds: int) -> str:
    return f"{datetime.fromtimestamp(seconds, UTC):%Y-%m-%d %H:%M} UTC"


def _is_scratch(state: State, class_name: str) -> bool:
    """Whether the class's volumes are meant to begin empty again and again."""
    its_class = state.classes.get(class_name)
    return isinstance(its_class, GuardedClass) and its_class.delete_on_remove


def _is_replicated(state: State, class_name: str) -> bool:
    its_class = state.classes.get(class_name)
    return its_class is not None and any(pool.plugin_id == its_class.plugin_id for pool in state.replicas.pools)


def _from_the_bin(state: State, named: Volume, volume: Volume | None, *, sees_all: bool) -> Iterator[Way]:
    rows = [
        row for row in state.kept.named(named.namespace, named.id) if sees_all or not in_remade_namespace(state, row)
    ]
    for row in reversed(rows[-_NAMED:]):
        disk, is_lost = row.volume.external_id, has_no_host(state, row.volume)
        if volume is None:
            command = advice("volume restore", named, **({"disk": disk} if len(rows) > 1 else {}))
        elif can_swap(state, row) and not is_lost:
            command = advice("volume revert", named, **{"from-bin": disk})
        else:
            command = advice("volume restore --as NEW-ID", named, disk=disk)
        known = state.lifecycle.disks.get(row.disk)
        is_older = (volume is None or row.create_index < volume.create_index) and row.in_bin
        place = f"in the bin, {row.why}" + (f" {_date(row.date // SECOND)}" if row.date else "")
        place += ", but on no host of the cluster" * is_lost
        yield Way(place, command, is_older and not _is_scratch(state, known.class_name if known else ""))
    if len(rows) > _NAMED:
        yield Way("earlier disks in the bin", advice("volume bin list", named))


def _from_snapshots(state: State, named: Volume, volume: Volume | None) -> Iterator[Way]:
    rows = [row for row in snapshot_sources.listed_under(state, named.namespace, named.id) if row.ready]
    if rows:
        last = newest_sound(rows)
        if volume is None:
            command = advice("volume create", named, **{"from-snapshot": last.id})
        else:
            elsewhere = {} if named.namespace == DEFAULT_NAMESPACE else {"namespace": named.namespace}
            command = command_line("volume revert", named.id, last.id, **elsewhere)
        newest = "newest" if last is rows[-1] else "newest consistent one"
        newest += ", but is inconsistent" * is_inconsistent(last)
        yield Way(f"in {len(rows)} snapshot(s), of which {last.name} is the {newest}", command)


def from_backups(state: State, named: Volume, volume: Volume | None, *, sees_all: bool = False) -> Iterator[Way]:
    life = catalogue.life_of(state, volume) if volume is not None else ()
    sources: dict[object, list[Listed]] = {}
    rows = {row.id: row for row in state.volume_backups.repositories.of_name(named.namespace, named.id)}
    rows |= {row.id: row for row in (catalogue.repositories_of(state, volume) if volume is not None else ())}
    for row in sorted(rows.values(), key=lambda row: (row.create_index, row.id)):
        if catalogue.is_shown(state, row) and row.staying and (sees_all or not ownership.is_former_tenants(state, row)):
            sources.setdefault(ownership.source_of(row), []).extend(Listed(row, saved) for saved in row.staying)
    names = [saved.name for backups in sources.values() for _, saved in backups]
    for backups in sorted(sources.values(), key=lambda backups: -backups[-1].saved.time)[:_NAMED]:
        row = backups[-1].repository
        own = volume if row.disk == life else None
        saved = catalogue.to_advise(state, own, (listed.saved for listed in backups)) or backups[-1].saved
        newest = "newest" if saved is backups[-1].saved else "newest usable one"
        newest += "" if saved.consistent else ", which is inconsistent,"
        count = f"{len(backups)}{'' if saved.files else ' empty'} backup(s)"
        name = saved.name if names.count(saved.name) == 1 else f"{saved.volume}/{saved.id[:12]}"
        whose = f" of the other cluster {cluster}" if (cluster := ownership.other_cluster(row)) else ""
        whose = whose or " of an earlier volume" * (volume is not None and row.disk != life)
        needs_hosts = volume is None and _is_replicated(state, saved.volume_class)
        hosts = " (add --hosts with the two hosts of its service)" * needs_hosts
        # Another cluster that has begun to save this name later, such as a test cluster, has nothing that is missed.
        began = min(listed.saved.time for listed in backups) * SECOND
        is_later = volume is not None and bool(cluster) and began > dates(volume)[0]
        yield Way(
            f"in {count}{whose}, of which the {newest} is from {_date(saved.time)}{hosts}",
            advice("volume create" if volume is None else "volume revert", named, **{"from-backup": name}),
            row.disk != life and saved.files > 0 and not is_later and not _is_scratch(state, saved.volume_class),
        )
