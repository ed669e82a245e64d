"""A fleet whose nodes also run the jobs of backups."""

import json

from msgspec.structs import replace

from tests.problems import of_registry
from tests.registry.core.lifecycle.fleet import Fleet
from tests.registry.core.volume_backups.restic import Restic
from volstore.protocol import backup_jobs as jobs
from volstore.registry.api.lifecycle.work import assigned, result_of
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.lifecycle.commands import ReportCall
from volstore.registry.core.restores.commands import ConfirmNodes
from volstore.registry.core.volume_backups import catalogue, schedules
from volstore.registry.core.volume_backups.commands import BackUpVolume, RunBackups, SetUpBackups

ADDRESS = "/backups"


class SavingFleet(Fleet):
    def __init__(self, places=None, *, begun_later=0, **more):
        """Clusters differ by the time of their beginning, so give a second cluster some seconds as `begun_later`."""
        self.begun_later = begun_later
        self.restic = restic = Restic(lambda namespace, id: self.volume(id, namespace).external_id, places)
        self.places, self.contents, self.given, self.busy = restic.places, restic.contents, restic.given, restic.busy
        super().__init__(**more)

    def measured(self):
        self.clock += self.begun_later * 10**9
        return super().measured()

    def up(self, id, *, healthy=True, attributes=((jobs.RESTIC_ATTRIBUTE, "0.18.1"),)):
        super().up(id, healthy=healthy, attributes=attributes)

    @property
    def place(self):
        return self.places[ADDRESS]

    def call(self, operation):
        if not operation.is_job:
            return super().call(operation)
        (work,) = (work for work in assigned(self.state, operation.executor) if work.id == operation.id)
        outcome = self.restic.outcome(work.kind, work.args, work.secrets)
        result = result_of(outcome.get("Result", {}))
        return ReportCall(operation.id, operation.attempt, outcome["Code"], outcome.get("Message", ""), result)

    def answer(self, id, **changes):
        """Run an assigned job with these changes to its report, and return its operation."""
        told = self.call(self.operation(id))
        report = json.loads(told.result.context[jobs.REPORT]) | changes
        self.done(replace(told, result=replace(told.result, context={jobs.REPORT: json.dumps(report)})))
        return self.operation(id)

    def resume(self):
        """End the pause after a recovery, or after the restore of another cluster's backup."""
        self.done(ConfirmNodes())
        self.done(ResumeAfterRestore())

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

    def set_up(self, namespace="default", address=ADDRESS, new_password="drawn", **more):
        return self.finish(SetUpBackups(namespace, address=address, new_password=new_password, **more))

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
