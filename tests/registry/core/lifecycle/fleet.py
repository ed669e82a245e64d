"""A state machine with two nodes whose agents run plugin "p", and short words for the life of volumes."""

from hashlib import sha256

from msgspec.structs import replace

from tests.registry.core.lifecycle.driver import Driver, Refused
from tests.registry.core.machine import Machine, allocation, fingerprint, node
from volstore.registry.api.lifecycle.work import args_of, result_of
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.lifecycle.commands import CreateVolumes, ReportCall
from volstore.registry.core.lifecycle.rows import ASSIGNED
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import ControllerFlags, NodeFlags, calls_attribute, reported
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.rows import Capability, Topology, Volume

NODES = ("n1", "n2")
ABLE = ControllerFlags(
    supports_create_delete=True, supports_create_delete_snapshot=True, supports_clone=True, supports_expand=True
)
SECRETS = {"key": "hush"}


def wanted(id="v", **changes):
    """A volume for a create."""
    plain = Volume(
        id,
        name=id,
        plugin_id="p",
        secrets=SECRETS,
        requested_capacity_min=10,
        requested_capabilities=(Capability("single-node-writer", "file-system"),),
    )
    return replace(plain, **changes)


class Fleet(Machine):
    """`local`: each node's driver keeps disks on its own host. Otherwise they share one storage."""

    def __init__(self, *, local=False, calls=4, level=LEVEL, **quirks):
        super().__init__(level)
        self.calls = calls
        shared = Driver(**quirks)
        self.drivers = {id: Driver({"host": id}, prefix=id, **quirks) if local else shared for id in NODES}
        self.driver = self.drivers["n1"]
        self.measured()
        for id in NODES:
            self.up(id)

    def up(self, id, *, healthy=True, attributes=()):
        segments = self.drivers[id].topology
        info = NodeFlags(id=id, accessible_topology=Topology(segments) if segments else None)
        row = node(
            id,
            node_plugins={"p": fingerprint(healthy=healthy, node_info=info)},
            controller_plugins={
                "p": fingerprint(healthy=healthy, requires_controller_plugin=True, controller_info=ABLE)
            },
        )
        attributes = {calls_attribute("p"): str(self.calls), **dict(attributes)}
        self.done(ReportNode(replace(reported(row), attributes=attributes), manages=True))

    def operation(self, id):
        return self.state.lifecycle.operations.get(id)

    def begun(self, command):
        """The ID of the command's only operation."""
        (id,) = self.done(command).text.split()
        return id

    def assigned(self):
        return [operation for operation in self.state.lifecycle.unfinished() if operation.state == ASSIGNED]

    def call(self, operation):
        """Make an attempt's call, and return its report."""
        try:
            answer = self.drivers[operation.executor].call(
                operation.call, args_of(operation) | {"secrets": operation.secrets}
            )
        except Refused as refused:
            return ReportCall(operation.id, operation.attempt, refused.code, refused.message)
        return ReportCall(operation.id, operation.attempt, "OK", result=result_of(answer))

    def fail(self, id, code, *, unanswered=False):
        self.done(ReportCall(id, self.operation(id).attempt, code, "no", unanswered=unanswered))

    def work(self, seconds=0):
        """Make all calls that come due within this time."""
        end = self.state.log_time + seconds * 10**9
        while True:
            while assigned := self.assigned():
                self.done(self.call(assigned[0]))
            due = self.state.lifecycle.next_due()
            if due is None or due > end or not self.state.lifecycle.unfinished():
                return
            self.pass_(max(due - self.state.log_time, 1) / 10**9)

    def create(self, id="v", **changes):
        given = wanted(id, **changes)
        self.done(CreateVolumes((given,)))
        self.work()
        return self.volume(id, given.namespace)

    def take(self, id="v", allocation_id="a1", node_id="n1", namespace="default"):
        self.done(PutAllocationsAnywhere((allocation(allocation_id, node_id=node_id, namespace=namespace),)))
        return self.do(ClaimVolume(namespace, id, allocation_id, WRITE))

    def backup(self):
        return b"".join(self.fsm.capture().chunks())

    restores_by = RestoreBackup

    def restore(self, backup, *, foreign=False):
        self.done(BeginRestore("r", len(backup), sha256(backup).digest()))
        self.done(RestorePiece("r", 1, backup))
        self.done(self.restores_by("r", foreign=foreign, hosts_checked=foreign))
