"""A fleet with a class that has a bin, and short words for the slips and their ways back."""

import pytest

from tests.registry.core.lifecycle.fleet import NODES, Fleet
from volstore.registry.core.attachments.commands import ReportAttachments
from volstore.registry.core.classes.commands import PutClass, PutGuardedClass
from volstore.registry.core.classes.rows import GuardedClass, Schedule, VolumeClass
from volstore.registry.core.failover.commands import ResumeAfterRestore
from volstore.registry.core.lifecycle.commands import CreateVolumes, TakeSnapshots, WantedSnapshot
from volstore.registry.core.lifecycle.guards import KNOWS_ROOTS
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume

HOUR = 3600
WITH_BIN = GuardedClass(name="fast", plugin_id="p", default_size=10, keep_deleted=HOUR * 10**9)
DAILY = Schedule(24 * HOUR * 10**9, 168 * HOUR * 10**9)


class Site(Fleet):
    def __init__(self, **quirks):
        super().__init__(**quirks)
        for id in NODES:
            self.up(id, attributes={KNOWS_ROOTS: "1"})
        self.done(PutClass(VolumeClass(name="plain", plugin_id="p", default_size=10)))
        if self.state.level >= 10:
            self.done(PutGuardedClass(WITH_BIN))

    def first_use(self, id="db", class_name="fast", namespace="default"):
        """What every front end sends when the servers don't know a name."""
        given = Volume(id, namespace=namespace)
        outcome = self.do(CreateVolumes((given,), classes={(namespace, id): class_name}, if_missing=True))
        self.work()
        return outcome

    def made(self, data, id="db", class_name="fast", namespace="default"):
        assert self.first_use(id, class_name, namespace).status == 200
        return self.write(data, id, namespace)

    def write(self, data, id="db", namespace="default"):
        volume = self.volume(id, namespace)
        self.driver.disks[volume.external_id].data = data
        return volume

    def read(self, id="db", namespace="default"):
        return self.driver.disks[self.volume(id, namespace).external_id].data

    def ask(self, command):
        """Do the command, and the work that follows."""
        self.done(command)
        self.work()

    def snapshot(self, name, id="db"):
        self.ask(TakeSnapshots("default", (WantedSnapshot(id, name),)))

    def wait(self, seconds):
        for passed in range(0, seconds, 60):
            self.pass_(min(60, seconds - passed))
            self.work()

    def hosts_report(self, **more):
        for id in NODES:
            self.done(ReportAttachments(id, "boot", self.state.index, **more))

    def back_to(self, backup, *, foreign=False):
        """The restored state must load again, and the hosts report as they soon would."""
        self.restore(backup, foreign=foreign)
        assert State.restored([self.backup()]).digest() == self.state.digest()
        self.hosts_report()

    def resume(self):
        self.ask(ResumeAfterRestore())

    def reason(self, outcome):
        return self.state.outcomes.reason_of(outcome)

    def kept(self):
        return sorted((row.volume.id, row.why) for row in self.state.kept)

    def data_at_the_driver(self):
        return sorted(disk.data for disk in self.driver.disks.values())

    def rebuilt(self):
        """A new cluster on the same storage."""
        other = Site()
        other.driver, other.drivers = self.driver, self.drivers
        return other


@pytest.fixture(params=[False, True], ids=["ids", "ids-are-names"])
def site(request):
    return Site(ids_are_names=request.param)
