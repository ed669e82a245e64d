"""A recovered volume may have automatic failover in a cluster whose hosts have no fence devices yet."""

import re
import shlex

from tests.registry.core.volume_backups.saving_fleet import SavingFleet
from volstore.registry.core.failover.commands import SetFailover
from volstore.registry.core.volume_backups.commands import BackUpVolume


async def test_a_refused_backup_names_the_missing_fence_devices_and_a_cure_that_works(serve, cli):
    machine = SavingFleet()
    machine.create()
    machine.set_up()
    machine.done(SetFailover("default", "v", "automatic"))
    machine = serve(machine)
    refused = (await cli("volume", "backup", "create", "v")).stderr
    assert "only a node with a fence device may mount it" in refused
    assert (await cli(*shlex.split(re.search("or run `volstore ([^`]*)", refused)[1]))).code == 0
    machine.done(BackUpVolume("default", "v"))
