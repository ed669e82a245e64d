"""The same hosts, claims and faults, while volumes are also created, copied, snapshotted and deleted.

The model driver's IDs are its names, so a new disk often has the ID of a deleted one. The world makes these calls for
the node agents: tests/hosts/node/lifecycle/ has their side.
"""

from collections import Counter
from unittest.mock import patch

from msgspec.structs import replace

from tests.hosts.node.simulation.computers import ATTACHING, SECRET
from tests.hosts.node.simulation.world import VOLUMES, World
from tests.registry.core.lifecycle.driver import Driver, Refused
from tests.registry.core.lifecycle.fleet import ABLE, wanted
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.registry.api.lifecycle.work import args_of, result_of
from volstore.registry.core.kept import bin
from volstore.registry.core.lifecycle.commands import (
    CreateVolumes,
    DeleteSnapshot,
    DeleteVolume,
    ReportCall,
    TakeSnapshots,
    WantedSnapshot,
)
from volstore.registry.core.lifecycle.rows import ASSIGNED, DELETE_VOLUME

ID = "logs"
"""The volume that comes and goes."""
ANSWER_SECONDS = 80.0


class LifecycleWorld(World):
    def __init__(self, seed, **options):
        super().__init__(seed, **options | {"calls": 3})
        self.driver = Driver(ids_are_names=True)
        for id in dict.fromkeys(one.external_id for one in self.disks if one.plugin_id == ATTACHING):
            self.driver._new(self.driver.disks, id, 10)
        self.effects = Counter()
        self._tried = set()
        self.later(1.0, self._change)
        self.later(1.0, self._execute)

    def run(self, seconds):
        """Deletes skip the bin, as in a class without one, because a day there would outlast the run."""
        with patch.object(bin, "A_DAY", 0):
            return super().run(seconds)

    def _told(self, computer):
        told = super()._told(computer)
        able = replace(told.controller_plugins[ATTACHING], controller_info=replace(ABLE, supports_attach_detach=True))
        return replace(told, controller_plugins={ATTACHING: able})

    def _change(self):
        """The volume's owner, who doesn't care who uses it."""
        if not self.faulty:
            return
        self.later(self.draw.choice((1.0, 5.0, 20.0)), self._change)
        snapshot = self.draw.choice([*self.state.lifecycle.snapshots, None])
        if self.state.volume("default", ID) is None:
            name, source = VOLUMES[ID].disk.external_id, snapshot.id if snapshot else ""
            given = wanted(ID, name=name, plugin_id=ATTACHING, secrets={"password": SECRET}, snapshot_id=source)
            self.do(CreateVolumes((given,)))
        elif (act := self.draw.random()) < 0.1:
            self.do(TakeSnapshots("default", (WantedSnapshot(ID, f"s{self.state.index}"),)))
        elif act < 0.2 and snapshot:
            self.do(DeleteSnapshot("default", ATTACHING, snapshot.id))
        else:
            self.do(DeleteVolume("default", ID, despite_snapshots=True))

    def _execute(self):
        self.later(2.0, self._execute)
        for one in self.state.lifecycle.unfinished():
            computer = self.computers.get(one.executor)
            if one.state == ASSIGNED and (one.id, one.attempt) not in self._tried and self._acts(computer):
                self._tried.add((one.id, one.attempt))
                self._call(one, computer)
        for key in self.single:
            if key.plugin_id == ATTACHING and key.external_id not in self.driver.disks:
                self._must_be_unused(key)

    def _acts(self, computer):
        return computer.loop is not None and not computer.loop.paused and not self.links[computer.name].cut

    def _call(self, one, computer):
        fate, agent = self.fate(), computer.loop

        def report(code, **more):
            if computer.loop is agent and self._acts(computer):
                self.do(ReportCall(one.id, one.attempt, code, **more))

        def carry_out():
            code, answer = fate.code, {}
            try:
                answer = self._effect(one) if fate.effect else {}
            except Refused as refused:
                code = refused.code
            if fate.seconds < ANSWER_SECONDS:
                # A driver that doesn't find what it shall delete speaks the truth.
                report("INTERNAL" if code == fate.code == "NOT_FOUND" else code, result=result_of(answer))

        self.later(fate.seconds, carry_out)
        if fate.seconds >= ANSWER_SECONDS:
            self.later(ANSWER_SECONDS, lambda: report("DEADLINE_EXCEEDED", unanswered=True))

    def _effect(self, one):
        self.note(one.executor, f"{one.call} {one.external_id or one.csi_name}")
        self.effects[one.call] += 1
        if one.call == DELETE_VOLUME:
            self._must_be_unused(VolumeKey(ATTACHING, one.external_id))
        answer = self.driver.call(one.call, args_of(one) | {"secrets": one.secrets})
        for key in (VolumeKey(ATTACHING, id) for id in self.driver.disks):
            if key not in self.disks:
                self.disks.append(key)
                self.single.append(key)
        return answer

    def _must_be_unused(self, key):
        for computer in self.computers.values():
            if computer.on and not computer.isolated and computer.has(key):
                self.rules._break("no disk is deleted under a host", f"{key.external_id} is on {computer.name}")
