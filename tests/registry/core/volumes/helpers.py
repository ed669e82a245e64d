"""A volume with every field set, and the words to register it again."""

import msgspec

from tests.registry.core.machine import (
    Machine,
)
from volstore.registry.core.volumes.commands import RegisterVolumes
from volstore.registry.core.volumes.rows import (
    Capability,
    MountOptions,
    Topology,
    TopologyRequest,
    Volume,
)

WRITER = Capability("single-node-writer", "file-system")


READER = Capability("multi-node-reader-only", "file-system")


ZONE_A = TopologyRequest(required=(Topology({"zone": "a"}),))


FULL = Volume(
    id="v",
    name="name",
    external_id="ext",
    plugin_id="p",
    mount_options=MountOptions("ext4", ("user=xyzzy",)),
    secrets={"password": "old"},
    parameters={"type": "io1"},
    context={"share": "a"},
    requested_capabilities=(WRITER, READER),
    requested_capacity_min=5 * 10**9,
    requested_capacity_max=10 * 10**9,
    capacity=6 * 10**9,
    clone_id="clone",
    requested_topologies=ZONE_A,
)


def but(given: Volume, **changes: object) -> Volume:
    return msgspec.structs.replace(given, **changes)


def merge(machine: Machine, *given: Volume) -> tuple[int, str]:
    outcome = machine.do(RegisterVolumes(given))
    return outcome.status, outcome.text
