"""Decides what happens to each volume. A disk is the same under any name, so files and volumes are paired by disk."""

from collections import defaultdict
from dataclasses import dataclass

from volstore.protocol import plans
from volstore.protocol.plans import SHARES_DISK, Definition
from volstore.protocol.volume_facts import FACTS
from volstore.registry.api.plans.entries import Entry, Planning
from volstore.registry.api.plans.kinds import sees_all
from volstore.registry.core.acl.callers import WRITE_VOLUME
from volstore.registry.core.facts.values import advice
from volstore.registry.core.kept.rows import KeptVolume
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.rules import quoted
from volstore.registry.core.volumes import stored_secrets
from volstore.registry.core.volumes.rows import Key, Volume
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

Disk = tuple[str, str]
SEES = (*http.READ_VOLUME, WRITE_VOLUME)
"""With one of these rights a caller may see a volume. The answer to a register shows it too."""


def key_of(volume: Volume) -> Key:
    return volume.namespace, volume.id


def disk_of(volume: Volume) -> Disk:
    return volume.plugin_id, volume.external_id


@dataclass(eq=False)
class Wanted:
    """A file that may differ from the `stored` volume of its ID. If the file names another disk than that volume has,
    it arrives, and may take the place of the registered volume `former` or of a `kept` volume."""

    entry: Entry
    key: Key
    file: Definition
    stored: Volume | None
    disk: Disk
    former: Volume | None = None
    kept: KeptVolume | None = None

    @property
    def arrives(self) -> bool:
        return self.stored is None or disk_of(self.stored) != self.disk

    @property
    def source(self) -> Volume | None:
        return self.former or (self.kept.volume if self.kept else None) if self.arrives else self.stored


class Pairing:
    """`leaving` has the registered volumes that no file wants on their disks, until an arriving file takes them.
    `left` has the keys of all of them."""

    def __init__(self, planning: Planning, files: dict[Key, Definition | None], wanted: list[Wanted]) -> None:
        self._planning, self._files = planning, files
        self.leaving: defaultdict[Disk, list[Volume]] = defaultdict(list)
        self.left: set[Key] = set()
        self._taken: set[str] = set()
        self._on_disk: defaultdict[Disk, list[Wanted]] = defaultdict(list)
        for it in wanted:
            self._on_disk[it.disk].append(it)
            if it.stored is not None and it.arrives and planning.prunes and planning.has(it.stored):
                self.leaves(it.stored)

    def leaves(self, volume: Volume) -> None:
        self.leaving[disk_of(volume)].append(volume)
        self.left.add(key_of(volume))

    def find_source(self, it: Wanted) -> None:
        """Raises ApiError if a kept volume outside the scope has a hold on the disk."""
        if not (it.arrives and it.disk[1]):
            return
        planning, state, (namespace, id) = self._planning, self._planning.state, it.key

        def distance(volume: Volume) -> tuple[bool, bool]:
            return volume.namespace != namespace, volume.id != id

        if leaving := self.leaving.get(it.disk):
            it.former = min(leaving, key=distance)
            leaving.remove(it.former)
        for row in sorted(state.kept.on_disk(*it.disk), key=lambda row: distance(row.volume)):
            is_near, is_seen = row.namespace == namespace, planning.rights.acl.allows_one(SEES, row.namespace)
            is_anothers = key_of(row.volume) in (other.key for other in self._on_disk[it.disk] if other is not it)
            if is_anothers or row.id in self._taken or (it.source and not is_near):
                continue
            if lives.in_remade_namespace(state, row) and not sees_all(planning.rights):
                if is_near and stored_secrets.has_any(row.volume):
                    text = "its disk was kept with secrets before the namespace was made again"
                    raise http.Denied(403, f"Permission denied: {text}: apply its file once with a management token")
            elif not is_near and (it.file.get(SHARES_DISK) or row.namespace != lives.owner(state, *it.disk)):
                continue
            elif not (is_seen and planning.has(row.volume) and (is_near or planning.prunes)):
                raise ApiError(409, _held(row, is_seen=is_seen))
            elif it.source is None:
                it.kept = row
                self._taken.add(row.id)

    def _staying(self, it: Wanted) -> list[Volume]:
        keys = self._planning.state.keys_on_disk(*it.disk) if it.disk[1] else ()
        found = (self._planning.state.volume(*key) for key in keys if key != it.key and key not in self.left)
        return list(filter(None, found))

    def check_sharing(self, it: Wanted, context: object) -> None:
        """Refuse a second volume for a disk, unless one of the two files allows that. A copied file that still has its
        original's external ID would otherwise give two services one disk. Raises ApiError."""
        if it.file.get(SHARES_DISK) or not it.disk[1]:
            return
        planning = self._planning
        others: dict[Key, object] = {}
        if it.arrives or (planning.prunes and it.stored and lives.is_second_name(planning.state, it.stored)):
            # A volume that stays or comes back doesn't depend on what other repositories have done with its disk.
            others = {key_of(v): v.context for v in self._staying(it) if it.source is None or key_of(v) in self._files}
        for earlier in self._on_disk[it.disk] if it.arrives else ():
            if earlier is it:
                break
            if earlier.arrives:
                others[earlier.key] = earlier.file.get("Context", {})
        for key, its_context in others.items():
            if not (self._files.get(key) or {}).get(SHARES_DISK):
                is_seen = planning.rights.acl.allows_one(SEES, key[0])
                other = f"volume {'/'.join(key)}" if is_seen else "a volume of another namespace"
                raise ApiError(409, _second_name(it, other, is_other_share=is_seen and its_context != context))

    def secrets_at(self, it: Wanted) -> Volume | None:
        """Another volume of the disk that has secrets. Only a caller who may register that volume learns of them."""
        acl = self._planning.rights.acl
        return next((v for v in self._staying(it) if v.secrets and acl.allows(WRITE_VOLUME, v.namespace)), None)

    def check_disk_facts(self, it: Wanted, step: SetVolume) -> None:
        """The facts of a disk show in all its volumes, so they change only if all their files agree."""
        files = {other.key: other.file for other in self._on_disk[it.disk] if other is not it}
        for fact in (fact for fact in FACTS if fact.of_disk and fact.name in step.facts and it.disk[1]):
            for key in (*map(key_of, self._staying(it)), *files):
                if key not in files or files[key].get(fact.api_name, step.facts[fact.name]) != step.facts[fact.name]:
                    is_seen = self._planning.rights.acl.allows_one(SEES, key[0])
                    other = "/".join(key) if is_seen else "a volume of another namespace"
                    raise ApiError(409, f"its {fact.name} differs from that of {other}, which has its disk")


def _held(row: KeptVolume, *, is_seen: bool) -> str:
    name = f"the kept volume {row.namespace}/{row.volume.id}" if is_seen else "a kept volume of another namespace"
    forget = advice("volume bin forget", row.volume) if is_seen else "volstore volume bin forget"
    return (
        f"its disk belongs to {name}, which is outside the scope. To move that volume with its secrets, apply with "
        f"--prune and a scope that has both volumes. Otherwise let its owner give the disk up with {forget}"
    )


def _second_name(it: Wanted, other: str, *, is_other_share: bool) -> str:
    start = f"{other} has the external ID {quoted(it.disk[1])} too, so both would be one disk"
    own = quoted(f"{it.disk[1]}#{'-'.join(it.key)}")
    if is_other_share:
        cure = f"If the context names another share, as for NFS or SMB, write external_id = {own}"
    else:
        cure = "Correct external_id. To rename or move the volume, delete the former file, and apply with --prune"
    return f"{start}, with one set of writers. {cure}. For a second volume on purpose, write shares_disk = true"


def action_of(it: Wanted) -> str:
    if not it.arrives:
        return plans.UPDATE
    if it.former is not None or (it.kept is not None and it.stored is None and key_of(it.kept.volume) != it.key):
        return plans.MOVE
    return plans.REPLACE if it.stored is not None else plans.RESTORE if it.kept is not None else plans.CREATE
