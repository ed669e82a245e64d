"""A fleet whose nodes also run the jobs of backups, against targets that are dictionaries."""

from __future__ import annotations

from dataclasses import dataclass, field
from hashlib import sha256

import msgspec
from msgspec.structs import replace

from tests.core.lifecycle.fleet import Fleet
from volstore.api.lifecycle.work import assigned, result_of
from volstore.common import backup_jobs as jobs
from volstore.core.attachments.problems import of_registry
from volstore.core.lifecycle.commands import ReportCall
from volstore.core.volume_backups import catalogue, schedules
from volstore.core.volume_backups.commands import BackUpVolume, RunBackups, SetUpBackups

ADDRESS = "/backups"
GIVEN = {
    jobs.SETUP: jobs.Setup,
    jobs.SAVE: jobs.Save,
    jobs.RESTORE: jobs.Restore,
    jobs.PRUNE: jobs.Prune,
    jobs.CHECK: jobs.Check,
}


class Fails(Exception):
    pass


@dataclass
class Folder:
    namespace: str
    volume: str
    backups: dict = field(default_factory=dict)
    """Each backup with the content of its disk, by ID."""
    damage: str = ""


@dataclass
class Place:
    """What a target holds."""

    password: str
    folders: dict = field(default_factory=dict)
    append_only: bool = False
    is_away: bool = False
    made: int = 0


class SavingFleet(Fleet):
    """`contents` has what each disk holds, by its external ID. A disk without an entry has no files."""

    def __init__(self, places=None, **more):
        self.places = {} if places is None else places
        self.contents, self.given, self.busy = {}, [], set()
        super().__init__(**more)

    def up(self, id, *, healthy=True, attributes=((jobs.RESTIC_ATTRIBUTE, "0.18.1"),)):
        super().up(id, healthy=healthy, attributes=attributes)

    @property
    def place(self):
        return self.places[ADDRESS]

    def call(self, operation):
        if not operation.is_job:
            return super().call(operation)
        (work,) = (work for work in assigned(self.state, operation.executor) if work.id == operation.id)
        given = msgspec.convert(work.args[jobs.GIVEN], GIVEN[work.kind])
        self.given.append(given)
        try:
            result = self._run(given, work.secrets[jobs.PASSWORD])
        except Fails as error:
            return ReportCall(operation.id, operation.attempt, "FAILED_PRECONDITION", str(error))
        return ReportCall(operation.id, operation.attempt, "OK", result=result_of({"job": jobs.reported(result)}))

    def _run(self, given, password):
        is_made = isinstance(given, jobs.Setup) and given.may_create and given.target not in self.places
        place = self.places.setdefault(given.target, Place(password)) if is_made else self.places.get(given.target)
        if place is None or place.is_away or place.password != password:
            raise Fails("no catalogue" if place is None else "away" if place.is_away else "wrong password")
        if isinstance(given, jobs.Setup):
            return _page(place, given, is_made)
        if isinstance(given, jobs.Save) and given.may_create:
            place.folders.setdefault(given.folder, Folder(given.namespace, given.source.volume))
        folder, made = place.folders.get(given.folder), None
        if folder is None or (folder.damage and not isinstance(given, jobs.Save)):
            return jobs.Report(damage="it is gone" if folder is None else folder.damage)
        if isinstance(given, jobs.Save):
            made = self._save(place, folder, given)
        elif isinstance(given, jobs.Restore) and given.id in folder.backups:
            self.contents[self.volume(given.mount, given.namespace).external_id] = folder.backups[given.id][1]
        elif isinstance(given, jobs.Prune) and not place.append_only:
            folder.backups = {id: entry for id, entry in folder.backups.items() if id not in given.forget}
        unknown = (
            backup for backup, _ in folder.backups.values() if backup.id not in given.known and backup is not made
        )
        gone = tuple(id for id in given.known if id not in folder.backups)
        return jobs.Report(made=made, gone=gone, unknown=tuple(unknown))

    def _save(self, place, folder, given):
        place.made += 1
        content = self.contents.get(self.volume(given.source.volume, given.namespace).external_id, "")
        made = jobs.Backup(
            id=sha256(b"%d" % place.made).hexdigest(),
            time=1_800_000_000 + place.made,
            source=given.source,
            size=len(content),
            files=int(bool(content)),
            consistent=given.source.volume not in self.busy or bool(given.pause_seconds),
        )
        folder.backups[made.id] = made, content
        return made

    def finish(self, command):
        """Do a command and all work that follows, and return the last of its operations."""
        id = self.done(command).text.split()[-1]
        self.live()
        return self.operation(id)

    def live(self, seconds=0):
        """Do what the leader and the nodes do within this time."""
        end = self.state.log_time + seconds * 10**9
        while True:
            self.work()
            due = schedules.next_due(self.state)
            if due is not None and due <= self.state.log_time:
                self.done(RunBackups())
            elif self.state.log_time < end:
                self.pass_(min(60, (min(due or end, end) - self.state.log_time) / 10**9))
            else:
                return

    def set_up(self, namespace="default", address=ADDRESS, **more):
        return self.finish(SetUpBackups(namespace, address=address, new_password="drawn", **more))

    def write(self, content, id="v"):
        self.contents[self.volume(id).external_id] = content

    def read(self, id="v"):
        return self.contents.get(self.volume(id).external_id, "")

    def save(self, content, id="v"):
        """Write a content, back it up, and return the backup's name."""
        self.write(content, id)
        done = self.finish(BackUpVolume("default", id))
        assert done.state == "done", done.error
        return done.name

    def listed(self, id="v", namespace="default"):
        return [saved for _, saved in catalogue.backups_of(self.state, namespace, id) if not saved.leaving]

    def saved_contents(self, id="v"):
        """What each listed backup has in the target. This raises KeyError for a backup that isn't there."""
        found = catalogue.backups_of(self.state, "default", id)
        return [self.place.folders[row.folder].backups[saved.id][1] for row, saved in found if not saved.leaving]

    def problems(self):
        return sorted(problem.kind for problem in of_registry(self.state, 0) if problem.kind.startswith("backup"))


def _page(place, given, is_made):
    """Each page has one repository, so that paging is tested too."""
    ours = sorted(name for name, folder in place.folders.items() if folder.namespace == given.namespace)
    left = [name for name in ours if name > given.after]
    found = (
        jobs.Found(folder=name, volume=folder.volume, backups=tuple(backup for backup, _ in folder.backups.values()))
        for name in left[:1]
        for folder in (place.folders[name],)
    )
    return replace(jobs.Catalogue(created=is_made, more=len(left) > 1), repositories=tuple(found))
