"""The state machine of the tests, with the commands of level 1."""

from tests.registry.core import machine as current
from tests.registry.core.machine import allocation, node, volume
from tests.registry.core.restores.helpers import stage
from volstore.registry.core.claims.rows import READ, READY_TO_FREE, RELEASE
from volstore.registry.core.legacy.commands import (
    ClaimVolumeV1,
    PutAllocationsV1,
    PutNode,
    RegisterVolumesV1,
    RestoreBackupV2,
)


class Machine(current.Machine):
    def __init__(self, level=1):
        super().__init__(level)

    def register(self, *volumes, namespace="default"):
        return self.do(RegisterVolumesV1(namespace, volumes))

    def report(self, id, **changes):
        return self.do(PutNode(node(id, **changes)))


def machine_with_plugin():
    machine = Machine()
    machine.done(PutNode(node()))
    return machine


def restored(machine, backup):
    """Restore as level 10 does: the backup replaces the whole state."""
    stage(machine, backup)
    machine.done(RestoreBackupV2("r"))


def claimable(mode="multi-node-multi-writer", *more):
    """Volume v; allocations web1 and web2 of job web, and db1 of job db, all on n1."""
    machine = machine_with_plugin()
    machine.register(volume("v", access_mode=mode))
    machine.done(PutAllocationsV1((allocation("web1"), allocation("web2"), allocation("db1", job_id="db"), *more)))
    return machine


def take(machine, allocation_id, mode=READ, **changes):
    fields = {"namespace": "default", "id": "v", "allocation_id": allocation_id, "mode": mode}
    outcome = machine.do(ClaimVolumeV1(**fields | changes))
    return outcome.status, outcome.text


def release(machine, allocation_id, state=READY_TO_FREE):
    assert take(machine, allocation_id, RELEASE, state=state) == (200, "")
