"""Builds a state with fence devices, and takes a fence through its steps."""

from hashlib import sha256

from msgspec.structs import replace

from tests.registry.core.attachments.helpers import managed, report
from tests.registry.core.legacy.forms import as_released
from tests.registry.core.machine import Machine, allocation, set_device, volume
from volstore.protocol.fence_devices import ATTRIBUTE, GROUPS_ATTRIBUTE
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import BeginFence, ReportFence, SetFailover
from volstore.registry.core.failover.rows import Switch
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.services.failover import of_failover

KEY = ("default", "v")
PASSWORD = "hunter2; $(x)"


def fleet(*, attaches=False, claimed=True, level=LEVEL):
    """The automatic volume v is on a, and b waits for it. c has no fence device."""
    machine = Machine(level).measured()
    for id in "abc":
        told = managed(id, attaches=attaches)
        machine.done(replace(told, node=replace(told.node, attributes={ATTRIBUTE: "/usr/sbin"})))
        report(machine, id)
    machine.register(volume("v", access_mode="single-node-writer"))
    machine.done(SetFailover(*KEY, "automatic"))
    machine.done(PutAllocationsAnywhere(tuple(allocation(id, node_id=id) for id in "abc")))
    for id in "ab":
        machine.done(as_released(set_device(id, "fence_ipmilan", {"ip": f"bmc-{id}", "password": PASSWORD}), level))
    if claimed:
        machine.done(ClaimVolume(*KEY, "a", WRITE))
        machine.done(JoinQueue(*KEY, "b", "boot", "run"))
        if not attaches:
            report(machine, "a", "a", staged=True)
    return machine


def begin(machine, executor="b"):
    return machine.do(BeginFence("a", machine.node("a").modify_index, executor))


def begun(machine=None):
    machine = machine or fleet()
    machine.done(SetNodeStatus("a", "down"))
    assert begin(machine).status == 200
    return machine


def fence(machine):
    return list(machine.state.failover.fences)[-1]


def answer(machine, result="off", **more):
    return machine.do(ReportFence(fence(machine).id, fence(machine).attempt, result, **more))


def holder(machine):
    return "".join(machine.volume("v").write_claims)


def problems(machine):
    return " | ".join(f"{one.kind}: {one.text}" for one in of_failover(machine.state))


def restore(machine, data, **how):
    machine.done(BeginRestore("r", len(data), sha256(data).digest()))
    machine.done(RestorePiece("r", 1, data))
    machine.done(as_released(RestoreBackup("r", **how), machine.state.level))


def backup(machine):
    return b"".join(machine.fsm.capture().chunks())


def switch(program="fence_apc", **options):
    return Switch(program=program, options=options)


def register(machine, id, **more):
    told = managed(id, attaches=False)
    attributes = {ATTRIBUTE: "/usr/sbin", GROUPS_ATTRIBUTE: "true", **more}
    machine.done(replace(told, node=replace(told.node, attributes=attributes)))
