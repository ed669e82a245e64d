"""Watches the model drivers' storage, and knows what the users have asked for. It holds the simulation's promises.

It tells disks and snapshots apart as objects, never by name or ID, and uses none of the rules that it checks. From the
registry it takes only what a user could list.
"""

from collections import Counter

from volstore.registry.core.lifecycle.rows import DELETE, DELETE_SNAPSHOT, DONE, is_inconsistent
from volstore.registry.core.schedules.running import NEWEST_KEPT
from volstore.registry.core.volumes.queries import VolumeQuery


def key_of(volume):
    return volume.namespace, volume.id


class Witness:
    def __init__(self, fleet):
        self._fleet = fleet
        self.seen = Counter()
        self.precious = set()
        """The disks and snapshots that hold somebody's bytes."""
        self.condemned = set()
        """Those that a user has asked to delete."""
        self.with_snapshots = set()
        """The disks whose snapshots the user has given up, too."""
        self.let_go = set()
        """Those that the registry needn't list: a user has told it to forget them, or it never knew them."""
        self.once_mounted = set()
        """The disks that a node has mounted."""
        self.held_names = set()
        """The names whose mounted disks a full namespace has let go, and which no volume has had since."""
        self.protected = set()
        """The disks that a user has protected, and hasn't unprotected since."""
        self.mounted = {}
        """By allocation: its node, its volume, and its disk."""
        self.is_paused = False
        """Whether a backup was restored, and nobody has resumed since."""
        self.asked_for = set()
        """The IDs of the operations that users have begun since the last restore."""
        self._lesser_faults = set()
        """These are judged at the end, so that they hide no graver fault."""
        self._calls_sent, self._replaced_by = set(), {}
        self._names = {}
        """By disk: the volumes that it has been, the latest last."""
        self._given, self._reverts = set(), {}
        self._first_sizes, self._scheduled = {}, {}
        self._graves, self._certainly_gone, self._deletes = {}, set(), set()

    def volumes(self):
        return list(self._fleet.state.volumes(VolumeQuery(namespace=None)))

    def _driver(self, topologies):
        return self._fleet.drivers[topologies[0].segments["host"] if topologies else "n1"]

    def disk_of(self, volume):
        return self._driver(volume.topologies).disks.get(volume.external_id)

    def snapshot_of(self, row):
        return self._driver(row.place).snapshots.get(row.id)

    # What users have asked for.

    def found(self, stored):
        """It was there before the registry."""
        self.precious.add(stored)
        self.let_go.add(stored)

    def condemn(self, stored, *, with_snapshots=False):
        if stored is None:  # the driver doesn't have it
            return
        self.condemned.add(stored)
        if with_snapshots:
            self.with_snapshots.add(stored)

    def pardon(self, disk):
        """The registry has handed the disk out again, so no earlier delete may hit it."""
        self.condemned.discard(disk)
        self.with_snapshots.discard(disk)

    def give(self, disk, key):
        """A user has named this disk for this volume."""
        self._given.add((disk, key))

    def reverts(self, volume, snapshot):
        self._reverts[key_of(volume)] = self.disk_of(volume), snapshot

    def restoring(self, restore, calls_sent):
        """Restore a backup, and judge what that has done to the names. No restore can stop the `calls_sent`."""
        had = {key_of(volume): self.disk_of(volume) for volume in self.volumes()}
        holders = {key_of(volume): volume.write_claims for volume in self.volumes() if volume.write_claims}
        restore()
        has = {key_of(volume): self.disk_of(volume) for volume in self.volumes()}
        for key in holders:
            assert has.get(key, had[key]) is had[key], "a restore gives a name that is in use another disk"
        if any(has[key] is not had[key] for key in had.keys() & has.keys()):
            self._lesser_faults.add("a restore gives an unused name another disk")
        claims = {key_of(volume): volume.write_claims for volume in self.volumes() if volume.write_claims}
        if claims != holders:
            self._lesser_faults.add("a restore changes who holds a volume")
        self.seen["held at a restore"] += len(holders)
        self.is_paused, self.asked_for, self._calls_sent = True, set(), calls_sent
        self.check(after_restore=True)

    # What drivers do.

    def watching(self, driver, operation, call):
        """Make the operation's call, and judge what it has done to the storage."""
        sizes, snapshots = {disk: disk.size for disk in driver.disks.values()}, list(driver.snapshots.values())
        directories = {disk.directory for disk in sizes if disk in self.condemned} - {""}
        try:
            return call()
        finally:
            if self.is_paused and operation.id not in self.asked_for:
                is_whole = {*sizes, *snapshots} <= {*driver.disks.values(), *driver.snapshots.values()}
                is_older = (operation.id, operation.attempt) in self._calls_sent
                assert is_whole or is_older, "something is destroyed before the resume"
            for disk, size in sizes.items():
                assert disk.size >= size, "a disk has shrunk"
                if driver.disks.get(disk.id) is not disk:
                    assert all(disk is not held for _, _, held in self.mounted.values()), "a claimed disk is deleted"
                    assert disk not in self.protected, "a protected disk is deleted"
                    # Who deletes a volume means its directory, with whatever was there before the volume.
                    is_meant = disk in self.let_go and disk.directory in directories
                    assert is_meant or disk in self.condemned or disk not in self.precious, (
                        "a disk is gone that nobody deleted"
                    )
                    self._graves[driver, False, disk.id] = disk
            for snapshot in snapshots:
                if driver.snapshots.get(snapshot.id) is not snapshot:
                    assert self._may_go(driver, snapshot), "a snapshot is gone that nobody deleted"
                    self._graves[driver, True, snapshot.id] = snapshot

    def _may_go(self, driver, snapshot):
        if snapshot in self.condemned or snapshot not in self.precious:
            return True
        if driver.takes_snapshots and (snapshot.origin in self.with_snapshots or snapshot in self.let_go):
            return True
        if snapshot not in self._scheduled:
            return False
        self.seen["pruned"] += 1
        disks = [snapshot.origin]
        while disks[-1] in self._replaced_by:
            disks.append(self._replaced_by[disks[-1]])
        siblings = [other for other in self._scheduled if other.origin in disks and not other.torn]
        if not snapshot.inconsistent:  # Only sound snapshots may displace a sound one.
            siblings = [other for other in siblings if not other.inconsistent]
        return sum(self._scheduled[other] > self._scheduled[snapshot] for other in siblings) >= NEWEST_KEPT

    # What the registry says.

    def check(self, *, after_restore=False):
        self._note_deletes()
        volumes = self.volumes()
        disks = [disk for disk in map(self.disk_of, volumes) if disk is not None]
        places = [disk.directory or disk for disk in disks]
        assert len(places) == len(set(places)), "two volumes have one disk"
        for volume in volumes:
            self._check_volume(volume, disks, after_restore)
        for row in self._fleet.state.lifecycle.snapshots:
            self._check_snapshot(row)
        self._check_reach(disks)

    def _note_deletes(self):
        for operation in self._fleet.state.lifecycle.operations:
            is_news = operation.id not in self._deletes
            if operation.kind in (DELETE, DELETE_SNAPSHOT) and operation.state == DONE and is_news:
                self._deletes.add(operation.id)
                id = operation.snapshot_id or operation.external_id
                grave = self._graves.get((self._driver(operation.place), operation.of_snapshot, id))
                self._certainly_gone.add(grave)

    def _check_missing(self, driver, is_snapshot, id):
        """Something that is listed may be missing only after a delete whose result the registry hasn't learnt."""
        grave = self._graves.get((driver, is_snapshot, id))
        assert grave is not None, "something is listed that never was"
        assert grave not in self._certainly_gone, "what was deleted is listed again"

    def _check_volume(self, volume, registered, after_restore):
        disk, key = self.disk_of(volume), key_of(volume)
        if disk is None:
            self._check_missing(self._driver(volume.topologies), False, volume.external_id)
            return
        names = self._names.setdefault(disk, [])
        if names and key not in names and (disk, key) not in self._given:
            # As in Nomad, a create from a file takes the disk that has its name, but only within the namespace.
            is_taken_over = not after_restore and (volume.name, volume.namespace) == (disk.name, names[-1][0])
            assert is_taken_over, "a volume shows another volume's bytes"
        grave = self._graves.get((self._driver(volume.topologies), False, disk.id))
        if disk not in self.precious and grave in self.condemned and grave not in self._certainly_gone:
            self.condemn(disk)  # a late call has made it again, between two attempts of its delete
        elif disk not in self.precious:
            self._check_new(volume, disk, registered)
        if names[-1:] != [key]:
            names.append(key)
        self.precious.add(disk)
        self.let_go.discard(disk)
        self.held_names.discard(key)

    def _check_new(self, volume, disk, registered):
        assert not disk.torn, "a torn copy is trusted"
        assert bool(disk.origin) == bool(disk.source), "a copy has other bytes"
        self.seen["copy" if disk.source else "volume"] += 1
        self._first_sizes[disk] = disk.size
        former, snapshot = self._reverts.pop(key_of(volume), (None, None))
        if former is not None:
            self._replaced_by[former] = disk
        if (
            former is not None
            and any(row.in_bin and self.disk_of(row.volume) is former for row in self._fleet.state.kept)
            and former not in self.condemned
        ):
            assert disk.origin is snapshot, "a revert gives other bytes"
            self.condemn(former)
            self.seen["reverted"] += 1
        if disk.origin is not None:
            first = disk.origin.origin if disk.origin not in self._names else disk.origin
            assert disk.size >= self._first_sizes.get(first, 0), "a copy is smaller than its source"
            return
        assert volume.snapshot_id + volume.clone_id == "", "a copy has other bytes"
        assert key_of(volume) not in self.held_names, "an empty disk stands in for one that was mounted"
        for other, names in self._names.items():
            is_left = other not in registered and other not in self.condemned and other not in self.let_go
            assert not is_left or names[-1:] != [key_of(volume)], "an empty disk stands in for one with data"

    def _check_snapshot(self, row):
        snapshot = self.snapshot_of(row)
        if snapshot is None:
            self._check_missing(self._driver(row.place), True, row.id)
        elif row.ready:
            assert not snapshot.torn, "half a snapshot is ready"
            assert is_inconsistent(row) == snapshot.inconsistent, "a snapshot has the wrong mark"
            self.seen["marked"] += snapshot.inconsistent and snapshot not in self.precious
            is_of_nothing = (self._driver(row.place), False, snapshot.source) in self._graves  # after a doubtful delete
            assert snapshot.origin is not None or is_of_nothing, "an empty snapshot is ready"
            self.seen["snapshot"] += snapshot not in self.precious
            self.precious.add(snapshot)
            if row.scheduled:
                self._scheduled.setdefault(snapshot, row.create_index)

    def check_taken(self, volume, name):
        """The registry has said that the volume has a snapshot of this name."""
        row = self._fleet.state.lifecycle.snapshot_named(volume.plugin_id, volume.namespace, name)
        if row is not None and (snapshot := self.snapshot_of(row)) and (disk := self.disk_of(volume)):
            assert snapshot.origin in (disk, None), "a volume is given another disk's snapshot"

    def _check_reach(self, registered):
        state = self._fleet.state
        listed = {*registered, *(self.disk_of(row.volume) for row in state.kept)}
        listed |= set(map(self.snapshot_of, state.lifecycle.snapshots))
        for driver in self._fleet.drivers.values():
            for stored in (*driver.disks.values(), *driver.snapshots.values()):
                if stored in self.precious and stored not in listed and stored not in self._scheduled:
                    assert stored in self.condemned or stored in self.let_go, "bytes are out of everybody's reach"

    def check_at_rest(self):
        """All operations have ended, and no late call is expected."""
        assert not self._lesser_faults, "; ".join(sorted(self._lesser_faults))
        lifecycle = self._fleet.state.lifecycle
        leaked = {(operation.of_snapshot, operation.csi_name) for operation in lifecycle.leaked()}
        self.seen["leaked"] += len(leaked)
        # The delete of such a row looks for its name, too.
        leaked |= {(False, row.csi_name) for row in lifecycle.disks if row.may_return}
        leaked |= {(True, row.csi_name) for row in lifecycle.snapshots if row.may_return}
        listed = {*map(self.disk_of, self.volumes()), *(self.disk_of(row.volume) for row in self._fleet.state.kept)}
        listed |= {*map(self.snapshot_of, lifecycle.snapshots), *self.let_go}
        for driver in self._fleet.drivers.values():
            for disk in driver.disks.values():
                assert disk in listed or (False, disk.name) in leaked, "a disk is left that nothing shows"
            for snapshot in driver.snapshots.values():
                assert snapshot in listed or (True, snapshot.name) in leaked, "a snapshot is left that nothing shows"
