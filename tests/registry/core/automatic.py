"""A volume that many hosts may write, and the ways to make its failover automatic."""

from tests.registry.core.machine import set_device, volume
from tests.registry.core.standbys import KEY, MANY, fleet, takes
from volstore.registry.core.classes.commands import PutClass
from volstore.registry.core.classes.rows import VolumeClass
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import RegisterVolumes

WAYS = {
    "setting": SetFailover(*KEY, "automatic"),
    "fact": SetFacts(*KEY, {"failover": "automatic"}),
    "file": RegisterVolumes((volume("v", access_mode=MANY),), failover={KEY: "automatic"}),
    "class": PutClass(VolumeClass(name="nfs", plugin_id="p", failover="automatic")),
}


def shared(level=LEVEL):
    machine = fleet(MANY, queued="", level=level)
    for node in "abcd":
        machine.done(set_device(node, "fence_ipmilan", {"ip": node}))
    machine.done(PutClass(VolumeClass(name="nfs", plugin_id="p")))
    machine.done(SetFacts(*KEY, {"class": "nfs"}))
    takes(machine, "a")
    return machine
