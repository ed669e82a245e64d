"""A model of what a node's jobs do with restic. Its targets are dictionaries, and a disk's content is one text."""

from dataclasses import dataclass, field
from hashlib import sha256

import msgspec

from volstore.protocol import backup_jobs as jobs

GIVEN = {
    jobs.SETUP: jobs.Setup,
    jobs.SAVE: jobs.Save,
    jobs.RESTORE: jobs.Restore,
    jobs.PRUNE: jobs.Prune,
    jobs.CHECK: jobs.Check,
}
_CLOSED = "the target's password doesn't open it"


class Fails(Exception):
    pass


@dataclass
class Folder:
    namespace: str
    volume: str
    backups: dict = field(default_factory=dict)
    """Each backup with the content of its disk, by ID."""
    definitions: dict = field(default_factory=dict)
    """The definition in each backup's record, by ID."""
    damage: str = ""
    owners: dict = field(default_factory=dict)
    """The catalogue's claims, by cluster."""
    repaired: set = field(default_factory=set)
    has_other_password: bool = False


@dataclass
class Place:
    """What a target holds."""

    password: str
    folders: dict = field(default_factory=dict)
    append_only: bool = False
    is_away: bool = False
    has_no_room_to_delete: bool = False
    made: int = 0


class Restic:
    """`disk_of` gives the external ID of a volume, by namespace and ID. `contents` has what each disk holds, and a disk
    without an entry has no files. The files of the `busy` volumes keep changing, and need a pause of 20 s."""

    def __init__(self, disk_of, places=None):
        self.disk_of, self.places = disk_of, {} if places is None else places
        self.contents, self.given, self.busy = {}, [], set()

    def outcome(self, kind, args, secrets):
        """Run a job, and return the fields of its outcome."""
        given = msgspec.convert(args[jobs.GIVEN], GIVEN[kind])
        self.given.append(given)
        try:
            return {"Code": "OK", "Result": {"job": jobs.reported(self._run(given, secrets[jobs.PASSWORD]))}}
        except Fails as error:
            return {"Code": "FAILED_PRECONDITION", "Message": str(error)}

    def _run(self, given, password):
        is_made = isinstance(given, jobs.Setup) and given.may_create and given.target not in self.places
        place = self.places.setdefault(given.target, Place(password)) if is_made else self.places.get(given.target)
        if place is None or place.is_away or place.password != password:
            raise Fails("it lacks the catalogue" if place is None else "away" if place.is_away else "wrong password")
        if isinstance(given, jobs.Setup):
            return _page(place, given, is_made)
        if isinstance(given, jobs.Save) and given.may_create:
            place.folders.setdefault(given.folder, Folder(given.namespace, given.source.volume))
        folder, made = place.folders.get(given.folder), None
        if folder is not None and folder.has_other_password:
            return jobs.Report(damage=_CLOSED)
        if folder is None or (folder.damage and not isinstance(given, jobs.Save)):
            return jobs.Report(damage="it is gone" if folder is None else folder.damage)
        mine = getattr(given, "owner", None)
        rival = next((owner for owner in folder.owners.values() if mine and owner.cluster != mine.cluster), None)
        if rival and isinstance(given, jobs.Prune):
            return jobs.Report(rival=rival, refusal="another cluster claims it")
        if isinstance(given, jobs.Save):
            made = self._save(place, folder, given)
        elif isinstance(given, jobs.Restore):
            if given.id not in folder.backups:
                return jobs.Report(gone=(given.id,), damage="it has lost the backup")
            self.contents[self.disk_of(given.namespace, given.mount)] = folder.backups[given.id][1]
        elif isinstance(given, jobs.Prune) and place.has_no_room_to_delete and folder.backups.keys() >= {*given.forget}:
            return jobs.Report(refusal="it is full")
        elif isinstance(given, jobs.Prune) and not place.append_only:
            folder.backups = {id: entry for id, entry in folder.backups.items() if id not in given.forget}
        unknown = (
            backup for backup, _ in folder.backups.values() if backup.id not in given.known and backup is not made
        )
        gone = tuple(id for id in given.known if id not in folder.backups)
        why = "the file 'db' changed" if made is not None and not made.consistent else ""
        is_restore = isinstance(given, jobs.Restore)
        return jobs.Report(
            settings=jobs.settings_in(folder.definitions.get(given.id, {})) if is_restore else {},
            made=made,
            gone=gone,
            repaired=tuple(sorted(folder.repaired)),
            rival=rival,
            unknown=tuple(unknown),
            why_inconsistent=why,
        )

    def _save(self, place, folder, given):
        place.made += 1
        if given.owner is not None:
            folder.owners[given.owner.cluster] = given.owner
        content = self.contents.get(self.disk_of(given.namespace, given.source.volume), "")
        made = jobs.Backup(
            id=sha256(b"%d" % place.made).hexdigest(),
            time=1_800_000_000 + place.made,
            source=given.source,
            size=len(content),
            files=int(bool(content)),
            consistent=given.source.volume not in self.busy or given.pause_seconds >= 20,
        )
        folder.backups[made.id], folder.definitions[made.id] = (made, content), given.definition
        return made


def _page(place, given, is_made):
    """Each page has one repository, so that paging is tested too."""
    ours = sorted(name for name, folder in place.folders.items() if folder.namespace == given.namespace)
    left = [name for name in ours if name > given.after]
    left = [name for name in left if given.volume in ("", place.folders[name].volume) or name in given.folders]
    found = (
        jobs.Found(
            folder=name,
            volume=folder.volume,
            backups=tuple(backup for backup, _ in folder.backups.values() if not folder.has_other_password),
            owners=tuple(folder.owners.values()),
            repaired=tuple(sorted(folder.repaired)),
            damage=_CLOSED if folder.has_other_password else "" if folder.backups else folder.damage,
        )
        for name in left[:1]
        for folder in (place.folders[name],)
    )
    return jobs.Catalogue(created=is_made, more=len(left) > 1, repositories=tuple(found))
