"""Users, schedules and nodes back volumes up and restore them on the real state machine, with faults from one seed.

Jobs fail, are cancelled, or do their work and lose their reports. Targets are away or append-only. Volumes are deleted,
renamed and made again, and the registry is restored. After each step:

- every listed backup is in the target;
- no volume shows half a restore;
- a backup is gone only if a user deleted it, or if its own volume has three newer ones;
- nothing is pruned between a restore of the registry and the resume.

`python -m tests.registry.core.volume_backups.simulation 200` tries so many seeds.
"""

import sys
from collections import Counter
from random import Random

from tests.registry.core.lifecycle.fleet import NODES
from tests.registry.core.machine import SECOND, Machine
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol.backup_jobs import PRUNE, RESTORE
from volstore.registry.api.lifecycle.work import _lease as lease_of
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.kept.commands import RestoreVolume, RevertToKept
from volstore.registry.core.lifecycle.commands import CancelVolumeOperation, CreateVolumes, DeleteVolume, ReportCall
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores import pause
from volstore.registry.core.volume_backups import catalogue, commands, schedules
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import Volume

IDS = ("a", "b", "c")
TORN = "half a restore"


class World(SavingFleet):
    """A twin applies the same commands, and is loaded from a snapshot now and then, as a member after a restart."""

    def __init__(self, seed, **more):
        self.draw, self.twin, self.seen = Random(seed), Machine(), Counter()
        super().__init__(local=seed % 2 == 1, **more)
        self.done(
            PutGuardedClass(GuardedClass(name="c", plugin_id="p", keep_deleted=self.draw.choice((0, 600)) * SECOND))
        )
        self.tried, self.registries, self.unwanted, self.stored = set(), [], set(), {}
        self.named = set()
        self.begin()

    def begin(self):
        self.set_up(every=60 * SECOND, keep=120 * SECOND)

    def is_excused(self, row, saved):
        return False

    def do(self, command, **options):
        self.twin.clock = self.clock
        outcome = super().do(command, **options)
        assert self.twin.do(command, **options) == outcome
        self.state.take_events(), self.twin.state.take_events()
        return outcome

    def act(self):
        draw, key = self.draw, ("default", self.draw.choice(IDS))
        listed = catalogue.backups_of(self.state, "default", draw.choice(IDS))
        saved = draw.choice(listed).saved if listed else None
        name = draw.choice((saved.name, saved.volume)) if saved else "none"
        running, kept = self.state.lifecycle.unfinished(), self.state.kept.named(*key)
        command = draw.choice(
            (
                *(CreateVolumes((Volume(key[1]),), classes={key: "c"}),) * 3,
                *(commands.BackUpVolume(*key),) * 2,
                commands.CreateFromBackup(*key, name),
                commands.RevertToBackup(*key, name),
                commands.MoveByCopy(*key, draw.choice(NODES)),
                commands.CheckBackups(*key),
                commands.DeleteBackups("default", saved.volume, saved.id) if saved else commands.RunBackups(),
                commands.YieldBackup(*key, draw.random() < 0.5),
                draw.choice((DeleteVolume(*key), DeregisterVolume(*key))),
                RestoreVolume(*key, new_id=draw.choice(IDS)),
                RevertToKept(*key, draw.choice(kept).volume.external_id if kept else "none"),
                CancelVolumeOperation(draw.choice(running).id) if running else commands.RunBackups(),
            )
        )
        if self.do(command).status == 200:
            self.seen[type(command).__name__] += 1
            if isinstance(command, commands.DeleteBackups):
                self.unwanted.add(saved.id)
                self.named.add(saved.id)
        if (volume := self.state.volume(*key)) is not None and not self.state.lifecycle.creating(*key):
            self.contents[volume.external_id] = f"written at {self.state.index}"

    def attempt(self):
        waiting = [job for job in self.assigned() if (job.id, job.attempt) not in self.tried]
        if not waiting:
            return
        job = self.draw.choice(waiting)
        self.tried.add((job.id, job.attempt))
        fate = self.draw.choice(("ok",) * 12 + ("lost", "torn", "refused")) if job.is_job else "ok"
        if not lease_of(self.state, job):
            self.do(ReportCall(job.id, job.attempt, "NOT_SENT"))
        elif fate == "ok":
            self.do(self.call(job))
            self.seen[job.kind] += 1
        else:
            self.call(job)
            if job.kind == RESTORE and fate != "lost":
                self.contents[job.external_id] = TORN
            if fate != "lost":
                self.fail(job.id, "INTERNAL" if fate == "torn" else "FAILED_PRECONDITION")

    def call(self, operation):
        is_unasked = operation.kind == PRUNE and operation.scheduled
        assert not (is_unasked and pause.reason(self.state)), "a backup is pruned during the pause"
        return super().call(operation)

    def wait(self):
        self.pass_(self.draw.choice((1, 5, 20, 40)))
        if (due := schedules.next_due(self.state)) is not None and due <= self.state.log_time:
            self.done(commands.RunBackups())

    def harm(self):
        draw, id = self.draw, self.draw.choice(NODES)
        match draw.choice(("down", "up", "up", "up", "target", "restart", "save", "restore", "resume", "resume")):
            case "down":
                self.do(SetNodeStatus(id, "down"))
            case "up":
                self._bring_up(id)
            case "target":
                self.place.is_away, self.place.append_only = draw.random() < 0.2, draw.random() < 0.2
                self.place.has_no_room_to_delete = draw.random() < 0.2
            case "restart":
                self.twin = self.restored()
            case "save":
                self.registries.append(self.backup())
            case "restore" if self.registries:
                self.restore(draw.choice(self.registries))
                self.seen["restored"] += 1
            case "resume":
                self.done(ResumeAfterRestore())

    def _bring_up(self, id):
        self.up(id)
        self.do(ReportAttachments(id, "boot", self.state.index))

    def check(self):
        assert self.twin.fsm.digest() == self.fsm.digest(), "members differ"
        for row in catalogue.shown_in(self.state, "default"):
            there = self.place.folders[row.folder].backups if row.staying else {}
            assert all(saved.id in there or self.is_excused(row, saved) for saved in row.staying), (
                "a listed backup can't be restored"
            )
        for id in IDS:
            assert self.state.volume("default", id) is None or self.read(id) != TORN, "a volume shows half a restore"
        for name, folder in self.place.folders.items():
            before = self.stored.setdefault(name, [])
            before += [id for id in folder.backups if id not in before]
            for id in set(before) - folder.backups.keys() - self.unwanted:
                assert len(before) - before.index(id) > 3, "one of the newest backups was pruned"
                self.seen["pruned"] += 1
            assert all(content != TORN for _, content in folder.backups.values()), "half a restore was saved"
            self.unwanted |= set(before) - folder.backups.keys()
        jobs = [job for job in self.assigned() if job.is_job]
        assert len({job.executor for job in jobs}) == len(jobs), "a node runs two jobs"
        assert len({job.parameters.get("folder") for job in jobs}) == len(jobs), "a repository has two jobs"

    def step(self):
        self.draw.choices((self.act, self.attempt, self.wait, self.harm), (25, 55, 14, 6))[0]()
        self.check()

    def heal(self):
        self.place.is_away = self.place.has_no_room_to_delete = False
        self.done(ResumeAfterRestore())
        for id in NODES:
            self._bring_up(id)

    def run(self, steps=300):
        for _ in range(steps):
            self.step()
        self.heal()
        self.live(60)
        for id in IDS:  # This stands in for the weekly check, which finishes the failed deletes of deleted volumes.
            self.do(commands.CheckBackups("default", id))
        for _ in range(11):
            self.live(60)
            self.check()
        self._check_at_rest()
        return self.seen

    def _check_at_rest(self):
        state = self.state
        assert {volume.id for volume in state.volumes_in("default")} <= set(IDS), "a temporary volume stays"
        assert not state.volume_backups.scratch, "a restore never ends"
        assert not {"backup-old", "backup-fails"} & set(self.problems()), "a volume is no longer saved"
        for volume in state.volumes_in("default"):
            row = catalogue.present_repository(state, volume)
            assert self.place.folders[row.folder].backups[row.backups[-1].id][1] == self.read(volume.id)


if __name__ == "__main__":
    seen = Counter()
    for seed in range(int(sys.argv[1])):
        try:
            seen += World(seed).run()
        except AssertionError as error:
            sys.stdout.write(f"seed {seed}: {error}\n")
    sys.stdout.write(f"{dict(seen)}\n")
