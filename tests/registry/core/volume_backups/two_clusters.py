"""Two clusters that use one backup target."""

from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.protocol.backup_jobs import PASSWORD
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volume_backups import commands
from volstore.registry.core.volume_backups.commands import DeleteBackups

MINUTE, V, KEY = 60 * 10**9, ("default", "v"), {PASSWORD: "drawn"}


def saved_once(level=LEVEL):
    fleet = SavingFleet(level=level)
    fleet.create()
    fleet.set_up(secrets={"RESTIC_REST_PASSWORD": "hush"})
    fleet.save("real")
    if level == 11:
        next(iter(fleet.place.folders.values())).owners.clear()
    return fleet


def beside(fleet, **more):
    return SavingFleet(fleet.places, begun_later=7, **more)


def clean_up(fleet):
    fleet.done(ResumeAfterRestore())
    fleet.done(commands.TuneBackups("default", MINUTE, MINUTE))
    fleet.live(400)
    for which in ({"only_earlier": True}, {"only_damaged": True}, {}):
        fleet.do(DeleteBackups(*V, **which))
        fleet.live()
