"""Three namespaces that may have names for one disk, and save on a schedule."""

from tests.registry.core.lifecycle.fleet import wanted
from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.kept.commands import ForgetKept
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes

MINUTE = 60 * 10**9


DISK, V, MOVED = "id-1", ("default", "v"), ("prod", "v")


GIVE_UP = DeregisterVolume(*V), ForgetKept(*V)


def site(level=LEVEL):
    """Three namespaces save each minute. The volume default/v has one backup."""
    fleet = SavingFleet(level=level)
    assert fleet.create().external_id == DISK
    for namespace in ("alpha", "default", "prod"):
        fleet.done(PutNamespace(namespace))
        fleet.set_up(namespace, every=MINUTE, keep=60 * MINUTE)
    fleet.save("first")
    return fleet


def name(namespace, id):
    return RegisterVolumes((wanted(id, namespace=namespace, external_id=DISK),))


def scheduled_after(fleet, *commands):
    for command in commands:
        fleet.done(command)
    fleet.live()
    assert fleet.restored().state.digest() == fleet.state.digest()
    return sorted((plan.namespace, plan.volume_id) for plan in fleet.state.volume_backups.plans if plan.due)
