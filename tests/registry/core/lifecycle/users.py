"""What the simulation's users and operators do, slips included. Each act tells the witness what it has asked for."""

from msgspec.structs import astuple, replace

from tests.registry.core.lifecycle.fleet import NODES, SECRETS, wanted
from tests.registry.core.lifecycle.witness import key_of
from tests.registry.core.machine import SECOND
from volstore.registry.core.classes.commands import PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass, Schedule
from volstore.registry.core.conditions.commands import OnlyIf
from volstore.registry.core.conditions.traits import time_in_bin
from volstore.registry.core.facts.commands import RegisterWithFacts, SetFacts
from volstore.registry.core.facts.values import own_facts
from volstore.registry.core.kept.commands import (
    DeleteKept,
    EmptyBin,
    ForgetKept,
    RestoreVolume,
    RevertToKept,
    RevertVolume,
)
from volstore.registry.core.kept.making_room import MakeRoom
from volstore.registry.core.lifecycle import guards
from volstore.registry.core.lifecycle.commands import (
    CancelVolumeOperation,
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ExpandVolume,
    ForgetSnapshot,
    RegisterAndExpand,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.rows import CLEAN_UP
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.plans.volumes import SetVolume
from volstore.registry.core.schedules.commands import SetSchedule
from volstore.registry.core.schedules.rows import OFF
from volstore.registry.core.volumes import labels
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import Topology, Volume

_SUB_DIRS = ("", "", "", "${pvc.metadata.namespace}/${pvc.metadata.name}", "${pv.metadata.name}", "shared")
_OLD_SIZE = 500


class Users:
    """Each seed has its own few names and its own habits, so that some seeds do one thing again and again."""

    def __init__(self, world):
        self._world, self._draw, self._witness = world, world.draw, world.witness
        draw = self._draw
        self._ids, self._namespaces = "abcd"[: draw.choice((1, 2, 4))], ("default", "other")[: draw.choice((1, 2))]
        further = (self.create_from_class, self.copy, self.expand, self.register_again, self.take_snapshot)
        further += (self.delete_snapshot, self.schedule, self.cancel, self.mount, self.deregister, self.register_old)
        further += (self.bring_back, self.end_kept, self.revert, self.forget_snapshot, self.rename, self.replace)
        self._acts = (self.create, self.delete, *further)
        self._weights = [3, draw.choice((1, 3)), *(draw.choice((0, 1, 1, 4)) for _ in further)]
        only_if_favoured = self.protect, self.make_room, self.undo, self.edit, self.hesitate, self.change_bin, self.move
        self._dialogs = []
        if favourites := [act for act in (*self._acts, *only_if_favoured) if act.__name__ in world.favoured]:
            self._acts, self._weights = favourites, [world.favoured.count(act.__name__) for act in favourites]
            self._ids = self._ids[:2]
        sub_dir = draw.choice([sub_dir for sub_dir in _SUB_DIRS if sub_dir in world.favoured] or _SUB_DIRS)
        row = GuardedClass(
            name="fast",
            plugin_id="p",
            namespaces=("*",),
            secrets=SECRETS,
            parameters={"subDir": sub_dir} if sub_dir else {},
            default_size=5,
            keep_deleted=draw.choice((0, 60, 600)) * SECOND,
        )
        world.done(PutGuardedClass(row))
        self._old = [self._old_disk(name) for name in ("a", "x") if draw.random() < 0.4]
        if sub_dir == "shared":
            self._old_disk("y")[0].directory = sub_dir

    def _old_disk(self, name):
        """A disk from before the registry."""
        driver = self._world.drivers[self._draw.choice(NODES)]
        disk = driver._new(driver.disks, name, _OLD_SIZE)
        self._witness.found(disk)
        return disk, (Topology(driver.topology),) if driver.topology else ()

    def act(self):
        self._draw.choices(self._acts, self._weights)[0]()

    def _does(self, command):
        outcome = self._world.do(command)
        if is_accepted := outcome.status == 200:
            self._witness.asked_for.update(outcome.text.split())
        self._witness.seen[type(command).__name__] += is_accepted
        return is_accepted

    def _key(self):
        return self._draw.choice(self._namespaces), self._draw.choice(self._ids)

    def _volume(self):
        return self._draw.choice(self._witness.volumes() or [wanted("none")])

    def _snapshot(self):
        return self._draw.choice([*self._world.state.lifecycle.snapshots] or [None])

    def _kept(self):
        return self._draw.choice([*self._world.state.kept] or [None])

    def _despite_snapshots(self):
        """The server says so by itself for a driver whose snapshots survive."""
        return not self._world.driver.takes_snapshots or self._draw.random() < 0.3

    # Making volumes.

    def create(self):
        namespace, id = self._key()
        given = wanted(id, namespace=namespace, name=self._draw.choice((id, id, *self._ids)))
        self._does(CreateVolumes((given,), node_id=self._draw.choice(("", *NODES))))

    def create_from_class(self, **fields):
        """By a user, or at first use."""
        (namespace, id), draw = self._key(), self._draw
        given = Volume(id, namespace=namespace, **(fields or {"requested_capacity_min": draw.choice((0, 50))}))
        classes = {(namespace, id): "fast"}
        self._does(
            CreateVolumes((given,), classes=classes, if_missing=draw.random() < 0.5, node_id=draw.choice(("", *NODES)))
        )

    def copy(self):
        (namespace, id), snapshot, draw = self._key(), self._snapshot(), self._draw
        source = (
            {"snapshot_id": snapshot.id}
            if snapshot and draw.random() < 0.6
            else {"clone_id": self._volume().external_id or "none"}
        )
        if draw.random() < 0.5:
            self.create_from_class(**source)
        else:
            size = draw.choice((0, 10_000))
            self._does(CreateVolumes((wanted(id, namespace=namespace, requested_capacity_min=size, **source),)))

    def register_old(self):
        """Without its capacity, and with a minimum far below it."""
        if not self._old:
            return
        (disk, topologies), (namespace, id) = self._draw.choice(self._old), self._key()
        state = self._world.state
        is_free = not (
            state.volume(namespace, id)
            or state.lifecycle.disks.get(("p", disk.id))
            or state.first_on_disk("p", disk.id)
        )
        given = wanted(id, namespace=namespace, external_id=disk.id, topologies=topologies)
        if is_free and self._witness.disk_of(given) is disk and self._does(RegisterVolumes((given,))):
            self._witness.give(disk, (namespace, id))

    # Changing them.

    def expand(self):
        volume = self._volume()
        self._does(ExpandVolume(*key_of(volume), max(volume.capacity, 10) + self._draw.choice((1, 20, 300))))

    def register_again(self):
        """An edited file is applied."""
        volume, draw = self._volume(), self._draw
        bounds = {"requested_capacity_min": draw.choice((5, 10, 80)), "requested_capacity_max": draw.choice((0, 10**6))}
        if volume.external_id:
            self._does(RegisterAndExpand((wanted(volume.id, namespace=volume.namespace, name=volume.name, **bounds),)))

    def edit(self):
        """A file with other labels, and perhaps another name, is applied twice. Only seeds that favour this do it."""
        volume, draw, state = self._volume(), self._draw, self._world.state
        key, meta = key_of(volume), draw.choice(({}, {"owner": "a"}, {"owner": "b"}))
        name = draw.choice((volume.name, *self._ids))
        given = wanted(volume.id, namespace=volume.namespace, name=name, requested_capacity_min=0)
        command = RegisterWithFacts(RegisterVolumes((given,)), {key: {labels.FACT: labels.as_text(meta)}})
        if volume.external_id and self._does(command):
            row = state.volume(*key)
            assert (row.name, row.meta) == (name, meta)
            assert name == volume.name or not volume.in_use, "a volume in use was renamed"
            self._witness.seen["renamed"] += name != volume.name
            assert self._does(command)
            assert state.volume(*key) is row, "an unchanged file was written"

    def mount(self):
        world, mounted = self._world, self._witness.mounted
        if mounted and self._draw.random() < 0.6:
            world.unmount(self._draw.choice(list(mounted)))
            return
        volume, id, node_id = self._volume(), f"a{world.state.index}", self._draw.choice(NODES)
        if world.state.node(node_id) and world.take(volume.id, id, node_id, volume.namespace).status == 200:
            disk = self._witness.disk_of(volume)
            mounted[id] = node_id, volume, disk
            self._witness.once_mounted.add(disk)
            self._witness.pardon(disk)

    def cancel(self):
        if operations := [
            operation for operation in self._world.state.lifecycle.unfinished() if operation.kind != CLEAN_UP
        ]:
            self._does(CancelVolumeOperation(self._draw.choice(operations).id))

    # Snapshots.

    def take_snapshot(self):
        """Often under the name of a volume."""
        volume, name = self._volume(), self._draw.choice(self._ids + "st")
        if self._does(TakeSnapshots(volume.namespace, (WantedSnapshot(volume.id, name),))):
            self._witness.check_taken(volume, name)

    def delete_snapshot(self):
        if row := self._snapshot():
            snapshot = self._witness.snapshot_of(row)
            if self._does(DeleteSnapshot(row.namespace, "p", row.id)):
                self._witness.condemn(snapshot)

    def forget_snapshot(self):
        if (
            (row := self._snapshot())
            and self._draw.random() < 0.3
            and self._does(ForgetSnapshot(row.namespace, "p", row.id))
        ):
            self._witness.let_go.add(self._witness.snapshot_of(row))

    def schedule(self):
        often, lasting = Schedule(5 * SECOND, 5 * SECOND), Schedule(5 * SECOND, 3600 * SECOND)
        self._does(SetSchedule(*key_of(self._volume()), self._draw.choice((often, often, often, lasting, OFF))))

    # Deleting, and the ways back.

    def delete(self):
        key = self._key() if self._draw.random() < 0.5 else key_of(self._volume())
        state, despite = self._world.state, self._despite_snapshots()
        volume = state.volume(*key)
        disk = self._witness.disk_of(volume) if volume is not None else None
        if self._does(DeleteVolume(*key, despite_snapshots=despite)):
            self._witness.condemn(disk, with_snapshots=despite)

    def hesitate(self):
        """A user opens a Delete dialog, or confirms one that has long been open. Only seeds that favour this do it."""
        state = self._world.state
        if len(self._dialogs) < 3:
            if (volume := self._volume()).external_id:
                self._dialogs.append((volume, self._witness.disk_of(volume), time_in_bin(state, volume)))
            return
        shown, disk, keep = self._dialogs.pop(0)
        now = state.volume(*key_of(shown))
        now_disk = now and self._witness.disk_of(now)
        expected = {"CreateIndex": shown.create_index, "ExternalID": shown.external_id, "KeepDeleted": keep}
        if self._does(OnlyIf(DeleteVolume(*key_of(shown), despite_snapshots=True), expected)):
            # The disk is gone if an earlier delete has reached the driver, and its answer is still to come.
            assert now_disk is disk or now_disk is None, "a dialog deleted another disk than it showed"
            assert (state.volume(*key_of(shown)) is None) == bool(keep), (
                "a dialog had another consequence than it named"
            )
            self._witness.condemn(disk, with_snapshots=True)

    def change_bin(self):
        """Only seeds that favour this act do it."""
        if row := self._world.state.classes.get("fast"):
            self._does(PutGuardedClass(replace(row, keep_deleted=self._draw.choice((0, 600)) * SECOND)))

    def protect(self):
        """Only seeds that favour this act do it. No protection stops a delete that is already on its way."""
        volume, is_on = self._volume(), self._draw.random() < 0.6
        if guards.barred(self._world.state, "p", volume.external_id) is None and self._does(
            SetFacts(*key_of(volume), {"protected": "true" if is_on else "false"})
        ):
            (self._witness.protected.add if is_on else self._witness.protected.discard)(self._witness.disk_of(volume))

    def deregister(self):
        volume = self._volume()
        if self._does(DeregisterVolume(*key_of(volume))) and self._draw.random() < 0.3:
            same = {name: getattr(volume, name) for name in ("namespace", "name", "external_id", "topologies")}
            self._does(RegisterVolumes((wanted(volume.id, **same),)))

    def bring_back(self):
        if row := self._kept():
            new_id = self._draw.choice(("", "", self._key()[1]))
            if self._does(RestoreVolume(*key_of(row.volume), row.volume.external_id, new_id)):
                disk = self._witness.disk_of(row.volume)
                self._witness.pardon(disk)
                self._witness.give(disk, (row.namespace, new_id or row.volume.id))

    def rename(self):
        volume, new_id = self._volume(), self._key()[1]
        if self._does(DeregisterVolume(*key_of(volume))) and self._does(
            RestoreVolume(*key_of(volume), volume.external_id, new_id)
        ):
            disk = self._witness.disk_of(volume)
            self._witness.pardon(disk)
            self._witness.give(disk, (volume.namespace, new_id))

    def move(self):
        """A plan gives a registered or kept volume another ID, whose present volume is deregistered."""
        volume, kept, new_id = self._volume(), self._draw.choice((None, self._kept())), self._key()[1]
        volume, source = (kept.volume, {"kept": kept.id}) if kept else (volume, {"former": key_of(volume)})
        given = replace(Volume(*astuple(volume)[: len(Volume.__struct_fields__)]), id=new_id)
        facts = kept.facts if kept else own_facts(self._world.state, volume)
        if self._does(ApplyPlan((SetVolume(given, facts, arrives=True, keeps_capacity=True, **source),), {})):
            disk = self._witness.disk_of(volume)
            self._witness.pardon(disk)
            self._witness.give(disk, key_of(given))

    def replace(self):
        """A volume is deleted, its service makes a new one, and the former comes back under another ID."""
        volume, despite = self._volume(), self._despite_snapshots()
        key, disk = key_of(volume), self._witness.disk_of(volume)
        if not self._does(DeleteVolume(*key, despite_snapshots=despite)):
            return
        self._witness.condemn(disk, with_snapshots=despite)
        self._does(CreateVolumes((Volume(volume.id, namespace=key[0]),), classes={key: "fast"}, if_missing=True))
        if self._does(RestoreVolume(*key, volume.external_id, new_id := f"old-{self._world.state.index}")):
            self._witness.pardon(disk)
            self._witness.give(disk, (key[0], new_id))

    def end_kept(self):
        if not (row := self._kept()):
            return
        which, disk = (*key_of(row.volume), row.volume.external_id), self._witness.disk_of(row.volume)
        despite = self._despite_snapshots()
        if (chance := self._draw.random()) < 0.1:
            self._make_room(row.namespace)
        elif chance < 0.25:
            if self._does(ForgetKept(*which)):
                self._witness.let_go.add(disk)
        elif self._does((EmptyBin if row.in_bin else DeleteKept)(*which, despite_snapshots=despite)):
            self._witness.condemn(disk, with_snapshots=despite)

    def make_room(self):
        self._make_room(self._key()[0])

    def _make_room(self, namespace):
        """A full namespace may let go only of its own deregistered volumes."""
        kept = self._world.state.kept
        before = {row.id: (row, self._witness.disk_of(row.volume)) for row in kept}
        self._does(MakeRoom(namespace, 0))
        for row, disk in (before[id] for id in before.keys() - kept.rows.keys()):
            assert (row.namespace, row.why) == (namespace, "deregistered"), "room was made of another kind of volume"
            self._witness.let_go.add(disk)
            if disk is not None and disk in self._witness.once_mounted:
                self._witness.held_names.add(key_of(row.volume))
            self._witness.seen["dropped for room"] += 1

    def undo(self):
        """A disk from the bin takes the place of the volume's disk, which is condemned in its turn."""
        if (row := self._kept()) and (volume := self._world.state.volume(*key_of(row.volume))) is not None:
            survive = not self._world.driver.takes_snapshots
            if self._does(RevertToKept(*key_of(volume), row.volume.external_id, survive)):
                self._witness.pardon(self._witness.disk_of(row.volume))
                self._witness.condemn(self._witness.disk_of(volume))

    def revert(self):
        """The former disk is condemned once the volume has left it."""
        row = self._snapshot()
        if row is not None and (volume := self._world.state.volume(row.namespace, row.volume_id)) is not None:
            survive = not self._world.driver.takes_snapshots
            if self._does(RevertVolume(*key_of(volume), row.id, survive)):
                self._witness.reverts(volume, self._witness.snapshot_of(row))
