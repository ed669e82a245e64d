"""Users, agents and drivers act on the real state machine, with faults that are drawn from one seed.

users.py has the users' acts, driver.py the drivers' quirks, and witness.py the promises. Here are the node agents,
whose calls are lost, late or torn, and the hosts and servers, which fail, are purged, or get a backup. A
backup may be saved and restored between any two steps.

`python -m tests.registry.core.lifecycle.simulation 500` tries so many seeds.
"""

import sys
from collections import Counter
from functools import partial
from random import Random
from unittest.mock import patch

import msgspec

from tests.registry.core.lifecycle.fleet import NODES, SECRETS, Fleet
from tests.registry.core.lifecycle.users import Users
from tests.registry.core.lifecycle.witness import Witness
from tests.registry.core.machine import SECOND, Machine
from volstore.registry.api.lifecycle.work import _lease as lease_of
from volstore.registry.core.attachments.commands import FenceNode, ReportAttachments
from volstore.registry.core.attachments.rows import UnexpectedMount
from volstore.registry.core.claims.commands import ReleaseClaim
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.kept import bin
from volstore.registry.core.lifecycle.commands import RenewLease, ReportCall
from volstore.registry.core.lifecycle.guards import KNOWS_ROOTS
from volstore.registry.core.lifecycle.rows import CLEAN_UP
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode, SetNodeStatus
from volstore.registry.core.restores import at_stake
from volstore.registry.core.schedules.commands import RunSchedules

LATEST = 590
"""The most seconds after which a call without an answer takes effect."""
_QUIRKS = ("ids_are_names", "checks_sources", "one_space", "states_no_capacity", "takes_snapshots", "shrinks")
_QUIRKS += ("careless", "copies_keep_size")
_MISHAPS = ("slow", "lost", "late", "crash", "silent", "error", "busy", "refused")


class World(Fleet):
    """A twin applies the same commands, and is loaded from a snapshot now and then, as a member after a restart.

    `favoured` narrows what the seed draws. Its words are quirks, users' acts, the class's `subDir`, and those below.
    An act that is named twice is twice as likely.
    """

    def __init__(self, seed, favoured=()):
        self.favoured = favoured
        self.draw = draw = Random(seed)
        self._time_in_bin = seed % 2 * 600 * 10**9
        self.twin = Machine()
        self.local, self.restores = self._has("local", 0.4), self._has("restores", 0.6)
        quirks = {name: self._has(name, 0.45) for name in _QUIRKS} | {"is_busy": "is_busy" in favoured or seed % 3 == 2}
        super().__init__(local=self.local, calls=draw.choice((1, 4)), polls=draw.choice((0, 0, 2)), **quirks)
        self.done(PutNamespace("other"))
        self.tried, self.late, self.saved = set(), [], []
        self.fates = ("ok",) * (60 if self._has("calm", 0.33) else 7) + _MISHAPS
        self.haste, self.harms = draw.choice((1, 4, 4)), 7 if self._has("rough", 0.33) else draw.choice((1, 3))
        self.witness = Witness(self)
        self.users, self.seen = Users(self), self.witness.seen

    def _has(self, word, chance):
        return self.draw.random() < chance or word in self.favoured

    def do(self, command, **options):
        self.twin.clock = self.clock
        outcome = super().do(command, **options)
        assert self.twin.do(command, **options) == outcome
        self.state.take_events(), self.twin.state.take_events()
        return outcome

    # Agents and drivers.

    def up(self, id, **how):
        """An agent that doesn't know subdirectories could mount no volume of a class."""
        super().up(id, attributes={KNOWS_ROOTS: "1"}, **how)

    def unmount(self, id):
        node_id, volume, _ = self.witness.mounted.pop(id)
        self.do(ReleaseClaim(volume.namespace, volume.id, id, 3))
        self._report_mounts(node_id)

    def _report_mounts(self, node_id):
        unexpected = tuple(
            UnexpectedMount(f"/{id}", "p", volume.external_id, id)
            for id, (on, volume, _) in self.witness.mounted.items()
            if on == node_id and not self._is_claimed(volume, id)
        )
        self.do(ReportAttachments(node_id, "boot", self.state.index, (), unexpected))

    def _is_claimed(self, volume, allocation_id):
        listed = self.state.volume(volume.namespace, volume.id)
        return listed is not None and allocation_id in listed.write_claims

    def call(self, operation):
        if operation.kind != CLEAN_UP and operation.call != "DeleteSnapshot":
            assert operation.secrets == SECRETS, "a call lacks its secrets"
        self.witness.check()  # an earlier call of this step may have ended an operation
        return self.witness.watching(self.drivers[operation.executor], operation, partial(super().call, operation))

    def attempt(self):
        for _ in range(self.haste):
            self._attempt()

    def _attempt(self):
        draw = self.draw
        waiting = [operation for operation in self.assigned() if (operation.id, operation.attempt) not in self.tried]
        if not waiting:
            return
        operation = draw.choice(waiting)
        self.tried.add((operation.id, operation.attempt))

        def fail(code, unanswered=False):
            self.do(ReportCall(operation.id, operation.attempt, code, "no", unanswered=unanswered))

        if self.witness.is_paused and not lease_of(self.state, operation):
            fail("NOT_SENT")
            return
        match fate := draw.choice(self.fates):
            case "ok":
                report = self.call(operation)
                for _ in range(draw.choice((1, 1, 2))):
                    self.do(report)
            case "slow":
                self.do(RenewLease(operation.id, operation.attempt))
                report = self.call(operation)
                self._later(lambda: self.do(report))
            case "lost":
                self.call(operation)
                fail("DEADLINE_EXCEEDED", True)
            case "late":
                self._later(lambda: self.call(operation))
                fail("DEADLINE_EXCEEDED", True)
            case "crash":
                self._tear(operation)
                fail("UNAVAILABLE")
            case "silent":
                self._later(lambda: self._tear(operation))
            case "error":
                fail("INTERNAL")
            case "busy":
                fail(draw.choice(("ABORTED", "NOT_SENT")))
            case "refused":
                fail(draw.choice(("PERMISSION_DENIED", "FAILED_PRECONDITION")))
        self.seen[fate] += 1

    def _tear(self, operation):
        """The driver dies during the call."""
        driver = self.drivers[operation.executor]
        before = {*driver.disks.values(), *driver.snapshots.values()}
        self.call(operation)
        for stored in {*driver.disks.values(), *driver.snapshots.values()} - before:
            stored.torn = bool(stored.source)

    def _later(self, act):
        self.late.append((self.state.log_time + self.draw.choice((1, 10, 100, LATEST)) * SECOND, act))

    def pass_(self, seconds):
        """What comes due happens before the time is over."""
        end = self.state.log_time + round(seconds * SECOND)
        due = sorted((entry for entry in self.late if entry[0] <= end), key=lambda entry: entry[0])
        self.late = [entry for entry in self.late if entry[0] > end]
        for at, act in due:
            super().pass_((at - self.state.log_time) / SECOND)
            act()
        super().pass_((end - self.state.log_time) / SECOND)

    def wait(self):
        self.pass_(self.draw.choice((1, 1, 5, 5, 20, 100)))
        if self.state.schedules.due(self.state.log_time, 1):
            self.done(RunSchedules())

    def harm(self):
        draw, id = self.draw, self.draw.choice(NODES)
        is_idle = self.state.node(id) is not None and not any(on == id for on, _, _ in self.witness.mounted.values())
        events = ("down", "up", "up", "up", "up", "ill", "restart", "fence", "purge")
        match draw.choice(events + ("purge",) * 2 * self.local):
            case "down":
                self.do(SetNodeStatus(id, "down"))
            case "up":
                self.up(id)
                self._report_mounts(id)
            case "ill":
                self.up(id, healthy=False)
            case "restart":
                self.twin = self.restored()
            case "fence" if is_idle:
                self.do(FenceNode(id, True, force=True))
                self._report_mounts(id)
                self.do(FenceNode(id, False))
            case "purge" if is_idle:  # it is only switched off, and keeps its disks
                self.do(SetNodeStatus(id, "down"))
                self.seen["purged"] += self.do(DeleteNode(id)).status == 200

    def go_back(self):
        """An operator saves a backup, restores any earlier one, or resumes after a restore."""
        draw = self.draw
        if self.witness.is_paused and draw.random() < 0.4:
            self.resume()
        elif not self.saved or draw.random() < 0.5:
            self.saved.append(self.backup())
        else:
            # The servers take a backup for another cluster's if they have been recovered since, for example.
            restore = partial(self.restore, draw.choice(self.saved), foreign=draw.random() < 0.2)
            self.witness.restoring(restore, calls_sent=set(self.tried))
            self.seen["restored"] += 1
            for id in NODES:
                self._report_mounts(id)

    def resume(self):
        self.seen["at stake"] += len(at_stake.listed(self.state))
        self.done(ResumeAfterRestore())
        self.witness.is_paused = False

    # The promises.

    def check(self):
        assert self.twin.fsm.digest() == self.fsm.digest(), "members differ"
        running = self.assigned()
        disks = [operation.external_id for operation in running if operation.external_id]
        assert len(running) <= self.calls, "too many calls at once"
        assert len(disks) == len(set(disks)), "two calls for one disk"
        self.witness.check()

    def check_at_rest(self):
        lifecycle = self.state.lifecycle
        assert not lifecycle.unfinished(), "an operation never ends"
        assert b"hush" not in msgspec.json.encode(list(lifecycle.operations)), "an ended operation keeps secrets"
        self.witness.check_at_rest()

    def run(self, steps=250):
        """A day in the bin would outlast the run, so a volume without a class stays there for ten minutes. With every
        second seed it skips the bin, as in a class without one, so that new disks get the IDs of deleted disks."""
        with patch.object(bin, "A_DAY", self._time_in_bin):
            return self._run(steps)

    def _run(self, steps):
        acts = self.users.act, self.attempt, self.harm, self.wait, self.go_back
        for _ in range(steps):
            self.draw.choices(acts, (38, 40, self.harms, 18, self.restores * (1 + self.harms)))[0]()
            self.check()
        self.resume()
        for id in NODES:
            self.up(id)
            self._report_mounts(id)
        self.pass_(LATEST)  # and the leases end
        for _ in range(2):
            self.work(3000)
            self.pass_(LATEST)
        self.work(3000)
        self.check()
        self.check_at_rest()
        return self.seen


if __name__ == "__main__":
    seen = Counter()
    for seed in range(int(sys.argv[1])):
        try:
            seen += World(seed).run()
        except AssertionError as error:
            sys.stdout.write(f"seed {seed}: {error}\n")
    sys.stdout.write(f"{dict(seen)}\n")
