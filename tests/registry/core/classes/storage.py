"""A machine with one node whose controller makes whatever it is asked for, and a leader that runs schedules."""

from itertools import count

from tests.registry.core.machine import SECOND, Machine
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.lifecycle.commands import CreateVolumes, ReportCall
from volstore.registry.core.lifecycle.rows import CallResult
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import ControllerFlags, FullFingerprint, ReportedNode, calls_attribute
from volstore.registry.core.schedules.commands import RunSchedules
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.rows import Volume


def create(id, class_name="fast", *, if_missing=False, **fields):
    given = Volume(id=id, **fields)
    return CreateVolumes((given,), classes={(given.namespace, id): class_name}, if_missing=if_missing)


class Storage(Machine):
    """`faults`: by CSI method, the code with which it fails; None: it doesn't answer."""

    def __init__(self, level=LEVEL):
        super().__init__(level)
        self.faults, self.calls, self._ids = {}, [], count(1)
        self.measured().controller(healthy=True)

    def controller(self, *, healthy):
        flags = ControllerFlags(
            supports_create_delete=True, supports_create_delete_snapshot=True, supports_clone=True, supports_expand=True
        )
        node = ReportedNode(
            id="n1",
            secret_hash=b"n1",
            node_plugins={"p": FullFingerprint(healthy=True)},
            controller_plugins={"p": FullFingerprint(healthy=healthy, controller_info=flags)},
            attributes={calls_attribute("p"): "64"},
        )
        self.done(ReportNode(node, manages=True))

    def put_class(self, name="fast", plugin_id="p", **fields):
        return self.do(PutClass(VolumeClass(name=name, plugin_id=plugin_id, **fields)))

    def create(self, id, class_name="fast", **fields):
        self.done(create(id, class_name, **fields))
        self.work()
        return self.volume(id, fields.get("namespace", "default"))

    def work(self):
        while ready := [one for one in self.state.lifecycle.assigned_to("n1") if self.faults.get(one.call, "OK")]:
            one = ready[0]
            self.calls.append(one)
            size = one.volume.requested_capacity_min if one.volume else self.size_of(one)
            result = CallResult(id=one.snapshot_id or f"id-{next(self._ids)}", size=size, ready=True)
            self.done(ReportCall(one.id, one.attempt, self.faults.get(one.call, "OK"), "the driver says no", result))

    def size_of(self, operation):
        volume = self.state.volume(operation.namespace, operation.volume_id)
        return volume.capacity if volume else 0

    def run(self, seconds=0, step=60):
        """Let so much log time pass under a leader."""
        while True:
            while self.state.schedules.due(self.state.log_time, 1):
                self.done(RunSchedules())
                self.work()
            if seconds <= 0:
                return
            self.done(AdvanceTime(self.state.log_time, min(seconds, step) * SECOND))
            self.work()
            seconds -= step

    def snapshots(self, id="db"):
        return self.state.lifecycle.snapshots_of("default", id)
