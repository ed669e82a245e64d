"""Words what is wrong with the storages, with commands that really free room.

`volume delete` alone frees nothing while the disk waits in the bin. So the advice goes by what takes the room, and
begins with what is least likely to be missed.
"""

from collections import Counter
from collections.abc import Callable, Iterator, Sequence
from itertools import islice

from volstore.common.text import bytes_text, command_line
from volstore.registry.core.facts.values import advice
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.rows import VolumeSnapshot, newest_sound
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.core.replicas.room import FULL
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.schedules.running import NEWEST_KEPT
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health import census
from volstore.registry.health.problem import IN_TEXT, MOST_WORDED, NOTICE, PROBLEM, REST, Problem, declare
from volstore.registry.health.storage import ledgers, storages
from volstore.registry.health.storage.storage_board import (
    GROUP_METADATA,
    INODES,
    NEARLY_FULL,
    POOL_METADATA,
    SPACE,
    Limit,
)

STORAGE_NEARLY_FULL = declare("storage-nearly-full", NOTICE, "A storage is 80% full.", IN_TEXT, is_warning=True)
STORAGE_FULL = declare("storage-full", PROBLEM, "A storage is 95% full.", IN_TEXT)
STORAGE_FAULT = declare("storage-fault", PROBLEM, "A plugin finds a fault in its storage.", IN_TEXT)
STORAGE_UNMEASURED = declare(
    "storage-unmeasured",
    NOTICE,
    "A node can't measure its storage.",
    "Check that node's way to the storage, and the plugin's log.",
    is_warning=True,
)
DISK_GONE = declare("disk-gone", PROBLEM, "A volume's data is gone from its storage.", IN_TEXT)
_NAMED = 3
"""How many nodes, namespaces or volumes one sentence names."""
_LIMITS = {INODES: "inodes", POOL_METADATA: "thin pool's metadata", GROUP_METADATA: "metadata area"}


def of_storages(state: State, found: Sequence[storages.Storage], may_read: Callable[[str], bool]) -> Iterator[Problem]:
    """Yield the problems of all storages. They name only the volumes of namespaces for which `may_read` is true.
    Outdated reports are ignored, because a dead node is a problem of its own."""
    for storage in found:
        yield from _faults(state, storage)
        yield from _fullness(state, storage, may_read)
    number, keys = ledgers.gone(state, found)
    if not number:
        return
    named = census.rows(state, sorted({*islice(keys, MOST_WORDED), *state.notifications.told_volumes(DISK_GONE)}))
    for volume, storage in storages.without_disks(state, storages.Homes(state, found), named):
        number -= 1
        if may_read(volume.namespace):
            yield _disk_gone(state, volume, storage)
        else:
            text = f"{_title(state, storage)} has lost the data of a volume that your token may not read"
            yield Problem(DISK_GONE, text, storage.node_id, storage.plugin_id)
    if number:
        yield Problem(DISK_GONE, f"{number} more volumes have lost their data", subject=REST, number=number)


def count_faults(state: State, found: Sequence[storages.Storage]) -> int:
    """Count the faults of storages, and the volumes whose disks are gone."""
    faults = [problem for storage in found for problem in _faults(state, storage) if problem.kind == STORAGE_FAULT]
    return len(faults) + ledgers.gone(state, found)[0]


def of_volumes_storage(state: State, found: Sequence[storages.Storage], volume: Volume) -> Iterator[Problem]:
    """Yield what the volume's reader must know of its storage. These problems name nothing of other namespaces."""
    homes = storages.Homes(state, (storage for storage in found if storage.plugin_id == volume.plugin_id))
    for _, storage in storages.without_disks(state, homes, [volume]):
        yield _disk_gone(state, volume, storage)
    places = [homes.of(volume)]
    if (row := state.replicas.of(volume)) is not None:
        places = [one for one in found if one.plugin_id == volume.plugin_id and row.pair.is_on(one.node_id)]
    for home in filter(None, places):
        yield from _fullness(state, home, lambda namespace: namespace == volume.namespace)


def _title(state: State, storage: storages.Storage) -> str:
    place = f" on node {node_name(state, storage.node_id)}" if storage.node_id else ""
    name = f"storage {storage.name}" if storage.name else "the storage"
    return f"{name} of plugin {storage.plugin_id}{place}"


def _subject(storage: storages.Storage) -> str:
    return f"{storage.plugin_id}/{storage.node_id}/{storage.name}"


def _label(row: Volume | VolumeSnapshot) -> str:
    id = row.volume_id if isinstance(row, VolumeSnapshot) else row.id
    return id if row.namespace == DEFAULT_NAMESPACE else f"{row.namespace}/{id}"


def _in(namespace: str) -> dict[str, str]:
    return {} if namespace == DEFAULT_NAMESPACE else {"namespace": namespace}


def _faults(state: State, storage: storages.Storage) -> Iterator[Problem]:
    """Yield each sentence once, with the nodes that say it. If the plugin works nowhere, health says so already, and
    the plugin's failure to answer would add nothing. But of a plugin that a node hasn't registered, as after a boot
    without the storage, that failure is all that is known."""
    plugin = state.plugin_row(storage.plugin_id)
    nodes_by_text: dict[tuple[str, str], list[str]] = {}
    for said in storage.said:
        found = [(STORAGE_FAULT, f"has a fault: {fault}") for fault in said.report.faults]
        if said.report.error and not storages.is_registered(state, storage.plugin_id, said.node_id):
            found.append((STORAGE_FAULT, f"can't be reached: {said.report.error}"))
        elif said.report.error and plugin is not None and plugin.schedulable:
            found.append((STORAGE_UNMEASURED, f"can't be measured: {said.report.error}"))
        for key in found if said.is_current else ():
            nodes_by_text.setdefault(key, []).append(said.node_id)
    for (kind, text), nodes in sorted(nodes_by_text.items()):
        names = sorted(node_name(state, id) for id in nodes)
        some = ", ".join(names[:_NAMED]) + (f" and {len(names) - _NAMED} more" if names[_NAMED:] else "")
        seen = "" if storage.node_id else f", as seen from node{'s' * (len(nodes) > 1)} {some},"
        only = nodes[0] if len(nodes) == 1 else ""
        yield Problem(
            kind, f"{_title(state, storage)}{seen} {text}", only, storage.plugin_id, subject=_subject(storage)
        )


def _disk_gone(state: State, volume: Volume, storage: storages.Storage) -> Problem:
    ready = [snapshot for snapshot in lives.snapshots_of(state, volume) if snapshot.ready]
    revert = ready and command_line("volume revert", volume.id, newest_sound(ready).name, **_in(volume.namespace))
    if backup := catalogue.last_with_files(state, volume):
        otherwise = f"restore its last backup with `{advice('volume revert', volume, **{'from-backup': backup})}`"
    else:
        otherwise = f"give the volume up with `{advice('volume delete', volume)}`"
    text = (
        f"volume {_label(volume)} has lost its data: {_title(state, storage)} has no {volume.external_id}. Put that "
        f"back from a backup of the storage{f', or go back to the last snapshot with `{revert}`' if revert else ''}, "
        f"or {otherwise}"
    )
    kept = state.kept.named(volume.namespace, volume.id)
    former = [row.volume for row in kept if row.in_bin and row.volume.create_index == volume.create_index]
    if former:
        undo = advice("volume revert", volume, **{"from-bin": former[-1].external_id})
        text += f". But if the data was there before the last revert, undo that revert with `{undo}`"
    return Problem(DISK_GONE, text, storage.node_id, storage.plugin_id, volume.namespace, volume.id)


def _fullness(state: State, storage: storages.Storage, may_read: Callable[[str], bool]) -> Iterator[Problem]:
    """Yield a problem for each limit that is nearly used up."""
    said = storage.measured
    for limit in said.report.limits if said.is_current else ():
        if limit.fullness < NEARLY_FULL:
            continue
        free = f"{limit.available:,}" if limit.kind == INODES else bytes_text(limit.available)
        percent = f"{limit.used * 100 // (limit.used + limit.available)}%"
        how = f"is {percent} full" if limit.kind == SPACE else f"has used {percent} of its "
        what = "" if limit.kind == SPACE else _LIMITS.get(limit.kind, limit.kind)
        found = storages.takers(state, storage, lambda namespace: True)
        ways = _Ways(state, limit, found).all(may_read) if storage.contents is not None else []
        enlarge = f"To enlarge it, {limit.cure}" if limit.cure else ""
        text = ". ".join(filter(None, (f"{_title(state, storage)} {how}{what}, with {free} free", *ways, enlarge)))
        kind = STORAGE_FULL if limit.fullness >= FULL else STORAGE_NEARLY_FULL
        yield Problem(kind, text, storage.node_id, storage.plugin_id, subject=_subject(storage))


class _Ways:
    """The ways to free some of one limit, as sentences."""

    def __init__(self, state: State, limit: Limit, found: list[storages.Taker]) -> None:
        self._state, self._limit = state, limit
        self._found = sorted(found, key=self._weight, reverse=True)

    def all(self, may_read: Callable[[str], bool]) -> list[str]:
        """The other namespaces get one sentence together, which names nothing of theirs."""
        readable = set(filter(may_read, {taker.row.namespace for taker in self._found}))
        others = [taker for taker in self._found if taker.row.namespace not in readable]

        def of(use: str) -> list[storages.Taker]:
            return [taker for taker in self._found if taker.use == use and taker.row.namespace in readable]

        ways = [self._bin(of(storages.BIN)) if of(storages.BIN) or not others else ""]
        for use, words in (
            (storages.SNAPSHOTS, self._snapshots),
            (storages.KEPT, self._kept),
            (storages.VOLUMES, self._volumes),
        ):
            if some := of(use):
                ways.append(words(some))
        if others:
            ways.append(
                f"Other namespaces hold {self._amount(others)}: their owners can free room with `volstore volume bin "
                "empty` and `volstore volume snapshot delete SNAPSHOT`"
            )
        return [*ways, self._rest()]

    def _weight(self, taker: storages.Taker) -> int:
        """Each logical volume takes about as much of a group's metadata area as any other."""
        return {INODES: taker.inodes, GROUP_METADATA: 1}.get(self._limit.kind, taker.bytes or 0)

    def _text(self, number: int) -> str:
        if self._limit.kind == GROUP_METADATA:
            return f"{number:,} logical volume{'s' * (number != 1)}"
        return f"{number:,} inodes" if self._limit.kind == INODES else bytes_text(number)

    def _amount(self, some: Sequence[storages.Taker]) -> str:
        total = sum(map(self._weight, some))
        if self._limit.kind != GROUP_METADATA and any(taker.bytes is None for taker in some):
            return f"at least {self._text(total)}" if total else "an amount that isn't measured yet"
        return self._text(total)

    def _bin(self, some: list[storages.Taker]) -> str:
        """A few volumes are named in the command, so that their namespace keeps its bin on other storages. Nobody is
        advised to destroy disks that are known to take no room."""
        if not any(self._weight(taker) or taker.bytes is None for taker in some):
            return "The bin holds nothing there"
        commands = []
        for namespace in list(dict.fromkeys(taker.row.namespace for taker in some))[:_NAMED]:
            ids = sorted({taker.row.id for taker in some if taker.row.namespace == namespace})
            commands.append(f"`{command_line('volume bin empty', *(() if ids[_NAMED:] else ids), **_in(namespace))}`")
        return f"The bin holds {self._amount(some)}: destroy that for good with {' and '.join(commands)}"

    def _snapshots(self, some: list[storages.Taker]) -> str:
        by_volume = Counter[str]()
        for taker in some:
            by_volume[_label(taker.row)] += self._weight(taker)
        most = by_volume.most_common(1)[0][0]
        rows = [taker.row for taker in some if isinstance(taker.row, VolumeSnapshot) and _label(taker.row) == most]
        oldest = min(rows, key=lambda row: row.create_index)
        delete = command_line("volume snapshot delete", oldest.plugin_id, oldest.id, **_in(oldest.namespace))
        text = (
            f"Snapshots hold {self._amount(some)}, and those of volume {most} hold most: delete the oldest of them, "
            f"{oldest.name}, with `{delete}`"
        )
        schedule = self._state.schedules.of(oldest.namespace, oldest.volume_id)
        if sum(row.scheduled for row in rows) > NEWEST_KEPT and schedule is not None and schedule.schedule != OFF:
            fewer = command_line("volume snapshot schedule --keep=DURATION", oldest.volume_id, **_in(oldest.namespace))
            text += f", and keep fewer with `{fewer}`"
        return text

    def _kept(self, some: list[storages.Taker]) -> str:
        row = some[0].row
        delete = command_line("volume bin empty --kept", row.id, **_in(row.namespace), disk=row.external_id)
        return f"Deregistered volumes hold {self._amount(some)}: destroy the largest for good with `{delete}`"

    def _volumes(self, some: list[storages.Taker]) -> str:
        """Deleted files give their room back in a directory, which alone has inodes of the storage, and in a
        replicated volume, which its holder trims."""
        largest = some[0]
        files = "delete files in volumes, or " if largest.inodes > 1 else ""
        if self._limit.kind == SPACE and isinstance(largest.row, Volume) and self._state.replicas.of(largest.row):
            files = "delete files in a volume that is mounted, or "
        most = f", and {_label(largest.row)} holds most, {self._amount([largest])}"
        named = most if self._limit.kind != GROUP_METADATA and self._weight(largest) else ""
        delete = "`volstore volume delete ID` and then `volstore volume bin empty ID`"
        return f"Volumes hold {self._amount(some)}{named}: {files}give a volume up with {delete}"

    def _rest(self) -> str:
        """Say so if the figures don't add up to what is used, by more than a tenth."""
        used, total = self._limit.used, sum(map(self._weight, self._found))
        if self._limit.kind not in (SPACE, INODES) or abs(used - total) * 10 <= used:
            return ""
        if total > used:
            return "These figures count shared blocks more than once, so a delete may free less"
        if any(taker.bytes is None for taker in self._found):
            return ""
        return f"Other data, and what was written since the volumes were measured, takes {self._text(used - total)}"
