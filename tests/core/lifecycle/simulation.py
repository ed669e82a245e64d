"""Users, agents and drivers act on the real state machine, with faults that are drawn from one seed.

`python -m tests.core.lifecycle.simulation 500` tries so many seeds.
"""

from __future__ import annotations

import sys
from collections import Counter
from random import Random

import msgspec

from tests.core.lifecycle.fleet import NODES, SECRETS, Fleet, wanted
from tests.core.machine import SECOND, Machine
from volstore.core.attachments.commands import FenceNodeV3, ReportAttachmentsV2
from volstore.core.attachments.rows import UnexpectedMount
from volstore.core.claims.commands import ReleaseClaim
from volstore.core.lifecycle.reports import RenewLease, ReportCall
from volstore.core.lifecycle.requests import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.core.lifecycle.rows import CLEAN_UP, CREATE_VOLUME, DELETE, DELETE_VOLUME
from volstore.core.namespaces.commands import PutNamespaceV2
from volstore.core.nodes.commands import SetNodeStatus
from volstore.core.volumes.commands import DeregisterVolume, RegisterVolumesV4
from volstore.core.volumes.queries import VolumeQuery

IDS, NAMESPACES = "abcd", ("default", "other")
LATEST = 590
"""The most seconds after which a call without an answer takes effect."""


class World(Fleet):
    """A twin applies the same commands, and is loaded from a snapshot now and then, as a member after a restart."""

    def __init__(self, seed):
        self.draw = draw = Random(seed)
        self.twin = Machine()
        self.local, self.restores = draw.random() < 0.4, draw.random() < 0.25
        quirks = {
            "ids_are_names": draw.random() < 0.4,
            "checks_sources": draw.random() < 0.4,
            "polls": draw.choice((0, 2)),
        }
        super().__init__(local=self.local, calls=draw.choice((1, 4)), **quirks)
        self.done(PutNamespaceV2("other"))
        self.tried, self.late, self.mounted, self.doomed, self.known = set(), [], {}, set(), set()
        self.saved = None
        self.seen = Counter()

    def do(self, command, **options):
        self.twin.clock = self.clock
        outcome = super().do(command, **options)
        assert self.twin.do(command, **options) == outcome
        self.state.take_events(), self.twin.state.take_events()
        return outcome

    def volumes(self):
        return list(self.state.volumes(VolumeQuery(namespace=None)))

    def disk_of(self, volume):
        host = volume.topologies[0].segments["host"] if volume.topologies else "n1"
        return self.drivers[host].disks.get(volume.external_id)

    # Users.

    def use(self):
        draw, lifecycle = self.draw, self.state.lifecycle
        key = draw.choice(NAMESPACES), draw.choice(IDS)
        some = draw.choice(self.volumes() or [wanted()])
        snapshot = draw.choice([*lifecycle.snapshots] or [None])
        match draw.choice(
            ("create", "create", "copy", "delete", "delete", "expand", "cut", "drop", "cancel", "claim", "keep")
        ):
            case "create":
                given = wanted(key[1], namespace=key[0], name=draw.choice(IDS))
                self.do(CreateVolumes((given,), node_id=draw.choice(("", *NODES))))
            case "copy":
                source = (
                    {"snapshot_id": snapshot.id} if snapshot and draw.random() < 0.5 else {"clone_id": some.external_id}
                )
                self.do(CreateVolumes((wanted(key[1], namespace=key[0], requested_capacity_min=10_000, **source),)))
            case "delete":
                self.do(DeleteVolume(*key) if draw.random() < 0.5 else DeleteVolume(some.namespace, some.id))
            case "expand":
                self.do(ExpandVolume(some.namespace, some.id, some.capacity + 1))
            case "cut":
                self.do(TakeSnapshots(some.namespace, (WantedSnapshot(some.id, draw.choice(IDS)),)))
            case "drop" if snapshot:
                self.do(DeleteSnapshot(snapshot.namespace, "p", snapshot.id))
            case "cancel" if operations := [one for one in lifecycle.unfinished() if one.kind != CLEAN_UP]:
                self.do(CancelVolumeOperation(draw.choice(operations).id))
            case "claim":
                self._claim_or_release(some)
            case "keep" if self.do(DeregisterVolume(some.namespace, some.id)).status == 200 and draw.random() < 0.5:
                same = {name: getattr(some, name) for name in ("namespace", "name", "external_id", "topologies")}
                self.do(RegisterVolumesV4((wanted(some.id, capacity=some.capacity, **same),)))
        self.doomed |= {one.external_id for one in lifecycle.unfinished() if one.kind == DELETE}

    def _claim_or_release(self, volume):
        if self.mounted and self.draw.random() < 0.6:
            self._release(self.draw.choice(list(self.mounted)))
            return
        id, node_id = f"a{self.state.index}", self.draw.choice(NODES)
        if self.take(volume.id, id, node_id, volume.namespace).status == 200:
            self.mounted[id] = node_id, volume, self.disk_of(volume)

    def _release(self, id):
        node_id, volume, _ = self.mounted.pop(id)
        self.do(ReleaseClaim(volume.namespace, volume.id, id, 3))
        self._report_mounts(node_id)

    def _report_mounts(self, node_id):
        unexpected = tuple(
            UnexpectedMount(f"/{id}", "p", volume.external_id, id)
            for id, (on, volume, _) in self.mounted.items()
            if on == node_id and self.state.allocation(id) is None
        )
        self.done(ReportAttachmentsV2(node_id, "boot", self.state.index, (), unexpected))

    # Agents and drivers.

    def call(self, one):
        if one.call == DELETE_VOLUME and (disk := self.drivers[one.executor].disks.get(one.external_id)):
            assert not any(disk is held for _, _, held in self.mounted.values()), "a claimed disk is deleted"
        if one.kind != CLEAN_UP and one.call != "DeleteSnapshot":
            assert one.secrets == SECRETS, "a call lacks its secrets"
        return super().call(one)

    def attempt(self):
        draw = self.draw
        waiting = [one for one in self.assigned() if (one.id, one.attempt) not in self.tried]
        if not waiting:
            return
        one = draw.choice(waiting)
        self.tried.add((one.id, one.attempt))

        def fail(code, unanswered=False):
            self.do(ReportCall(one.id, one.attempt, code, "no", unanswered=unanswered))

        match fate := draw.choice(
            ("ok",) * 7 + ("slow", "lost", "late", "crash", "silent", "error", "busy", "refused")
        ):
            case "ok":
                report = self.call(one)
                for _ in range(draw.choice((1, 1, 2))):
                    self.do(report)
            case "slow":
                self.do(RenewLease(one.id, one.attempt))
                report = self.call(one)
                self._later(lambda: self.do(report))
            case "lost":
                self.call(one)
                fail("DEADLINE_EXCEEDED", True)
            case "late":
                self._later(lambda: self.call(one))
                fail("DEADLINE_EXCEEDED", True)
            case "crash":
                self._tear(one)
                fail("UNAVAILABLE")
            case "silent":
                self._later(lambda: self._tear(one))
            case "error":
                fail("INTERNAL")
            case "busy":
                fail(draw.choice(("ABORTED", "NOT_SENT")))
            case "refused":
                fail(draw.choice(("PERMISSION_DENIED", "FAILED_PRECONDITION")))
        self.seen[fate] += 1

    def _tear(self, one):
        """The driver dies during the call."""
        disks = self.drivers[one.executor].disks
        before = set(disks)
        self.call(one)
        for id in set(disks) - before:
            disks[id].torn = one.call == CREATE_VOLUME and bool(disks[id].source)

    def _later(self, act):
        self.late.append((self.state.log_time + self.draw.choice((1, 10, 100, LATEST)) * SECOND, act))

    def pass_(self, seconds):
        """What comes due happens before the time is over."""
        end = self.state.log_time + round(seconds * SECOND)
        due = sorted((one for one in self.late if one[0] <= end), key=lambda one: one[0])
        self.late = [one for one in self.late if one[0] > end]
        for at, act in due:
            super().pass_((at - self.state.log_time) / SECOND)
            act()
        super().pass_((end - self.state.log_time) / SECOND)

    def harm(self):
        draw, id = self.draw, self.draw.choice(NODES)
        match draw.choice(("down", "up", "up", "up", "ill", "restart", "fence", "restore")):
            case "down":
                self.do(SetNodeStatus(id, "down"))
            case "up":
                self.up(id)
                self._report_mounts(id)
            case "ill":
                self.up(id, healthy=False)
            case "restart":
                self.twin = self.restored()
            case "fence" if not any(on == id for on, _, _ in self.mounted.values()):
                self.do(FenceNodeV3(id, True, force=True))
                self._report_mounts(id)
                self.do(FenceNodeV3(id, False))
            case "restore" if self.restores and self.saved:
                self.restore(self.saved)
                self.saved = None
            case "restore":
                self.saved = self.backup()

    # The promises.

    def check(self):
        assert self.twin.fsm.digest() == self.fsm.digest(), "members differ"
        running = self.assigned()
        disks = [one.external_id for one in running if one.external_id]
        assert len(running) <= self.calls, "too many calls at once"
        assert len(disks) == len(set(disks)), "two calls for one disk"
        volumes = self.volumes()
        assert len({one.external_id for one in volumes}) == len(volumes), "two volumes have one disk"
        for volume in volumes:
            disk = self.disk_of(volume)
            assert disk is not None or volume.external_id in self.doomed, "a disk is gone that nobody deleted"
            if disk is not None and (volume.external_id, volume.create_index) not in self.known:
                self.known.add((volume.external_id, volume.create_index))
                assert not disk.torn, "a torn copy is trusted"
                assert disk.source == (volume.snapshot_id or volume.clone_id or disk.source), "a copy has other bytes"
                self.seen["copy" if disk.source else "volume"] += 1

    def check_at_rest(self):
        lifecycle = self.state.lifecycle
        assert not lifecycle.unfinished(), "an operation never ends"
        assert b"hush" not in msgspec.json.encode(list(lifecycle.operations)), "an ended operation keeps secrets"
        leaked = {(one.of_snapshot, one.csi_name) for one in lifecycle.leaked()}
        self.seen["leaked"] += len(leaked)
        # The delete of such a row looks for its name, too.
        leaked |= {(False, row.csi_name) for row in lifecycle.disks if row.may_return}
        leaked |= {(True, row.csi_name) for row in lifecycle.snapshots if row.may_return}
        for host, driver in self.drivers.items():
            for disk in driver.disks.values():
                row = lifecycle.disks.get(("p", disk.id))
                is_listed = row is not None and (row.home == host or not self.local)
                assert is_listed or (False, disk.name) in leaked, "a disk is left that nothing shows"
            for one in driver.snapshots.values():
                row = lifecycle.snapshot("p", one.id)
                is_listed = row is not None and (row.home == host or not self.local)
                assert is_listed or (True, one.name) in leaked, "a snapshot is left that nothing shows"

    def run(self, steps=250):
        for _ in range(steps):
            act = self.draw.choices((self.use, self.attempt, self.harm, None), (30, 45, 7, 18))[0]
            act() if act else self.pass_(self.draw.choice((1, 1, 5, 20, 100)))
            self.check()
        for id in NODES:
            self.up(id)
            self._report_mounts(id)
        self.pass_(LATEST)  # and the leases end
        for _ in range(2):
            self.work(3000)
            self.pass_(LATEST)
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
