"""An owner updates, moves and reboots a service, and runs jobs on its volume, in an order that a seed draws.

- An earlier version gets updated data only after the holder has died or was fenced.
- No move or drain is accepted while it would delete data, unless the owner has accepted the loss of that data.
- Health names each engine's volume with misplaced data until the owner has accepted it.
- A job never keeps the service from joining its queue, however the job has ended.
"""

import random
from unittest import mock

import pytest

from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import volume
from tests.registry.core.standbys import KEY, health, join, leave, takes, tell, with_inventories
from volstore.protocol import service_events as events
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.nodes.commands import SetNodeStatus, UpdateDrain
from volstore.registry.core.nodes.rows import Drain
from volstore.registry.core.standbys import queue
from volstore.registry.core.standbys.commands import JoinQueueAsJob, LeaveQueue, MoveVolume
from volstore.registry.core.standbys.inventories import ReportRemarks
from volstore.registry.core.standbys.owner import AcceptServiceData
from volstore.registry.core.standbys.rows import Findings, Inventory, Remarks, declared_service

NODES = "abc"


class Owner:
    """`data` is the version that has last written the data, or 0 if any version may take over."""

    def __init__(self, seed):
        self.draw, self.machine = random.Random(seed), with_inventories(NODES, app="1")
        self.versions, self.data, self.holder, self.last, self.down = dict.fromkeys(NODES, 1), 1, "a", "a", set()
        self.would_delete, self.slips, self.stranded = False, 0, set()
        self.machine.register(volume("w", external_id="w"))

    def reports(self, node):
        images, holds = {"app": str(self.versions[node])}, node == self.holder
        found, remarks, place = Findings(), Remarks(), f"place {self.slips}."
        if holds and self.would_delete and place not in self.accepted():
            found, remarks = Findings(misplaced=place, would_delete=True), Remarks(finding=place, lies_in=place)
            self.stranded.add(place)
        inventory = Inventory(images=images, used=images if holds else {})
        self.machine.done(ReportRemarks(*KEY, node, "run", inventory, found, remarks))

    def accepted(self):
        return declared_service(self.machine.state.standbys.service(KEY)).accepted

    def accept(self, node):
        if node == self.holder:
            self.machine.done(AcceptServiceData(*KEY))
            self.reports(node)
            assert "data-misplaced" not in health(self.machine), "ignored: an acceptance has had no effect"
            self.would_delete, self.stranded = False, set()

    def gives_up(self):
        node, self.holder, self.would_delete = self.holder, "", False
        self.reports(node)
        leave(self.machine, node)

    def update(self, node):
        self.versions[node] = max(self.versions.values()) + (node == self.holder)
        if node == self.holder and self.data:
            self.data = self.versions[node]
        self.reports(node)

    def slip(self, node):
        if node == self.holder:
            self.would_delete = not self.would_delete
            self.slips += 1
            self.reports(node)

    def fail(self, node):
        if node == self.holder:
            tell(self.machine, node, events.FAILED)
            self.gives_up()

    def move(self, node):
        if self.holder not in ("", node):
            command = self.draw.choice((MoveVolume(*KEY, node), UpdateDrain(self.holder, Drain())))
            if self.machine.do(command).status == 200:
                assert not self.would_delete, "deleted: a planned move deletes data"
                drained = self.holder
                self.gives_up()
                self.machine.done(UpdateDrain(drained, None))

    def shut_down(self, node):
        if node == self.holder:
            self.gives_up()
        self.machine.done(LeaveQueue(*KEY, node, "run"))
        self.machine.done(SetNodeStatus(node, "down"))
        self.down.add(node)

    def die(self, node):
        if node == self.last:
            self.holder, self.data, self.would_delete = "", 0, False
        self.machine.done(SetNodeStatus(node, "down"))
        self.machine.done(FenceNode(node, True))
        self.down.add(node)

    def boot(self, node):
        self.down.remove(node)
        self.machine.done(SetNodeStatus(node, "ready"))
        report(self.machine, node)
        self.machine.do(FenceNode(node, False))
        assert self.machine.do(join(node)).status == 200, "tied: a job has kept the service's volume"
        self.reports(node)

    def job(self):
        """A copy between two volumes, while no unit of the service runs."""
        self.machine.done(JoinQueueAsJob(*KEY, "d", "boot", "job", ("w",)))
        self.machine.done(LeaveQueue(*KEY, "d", "job"))

    def step(self):
        node = self.draw.choice(NODES)
        if not self.machine.state.standbys.of_volume(*KEY):
            self.job()
        events = (self.update, self.update, self.slip, self.fail, self.move, self.move, self.shut_down, self.die)
        (self.boot if node in self.down else self.draw.choice((*events, self.slip, self.accept)))(node)
        told = " ".join(health(self.machine).values())
        assert all(place in told for place in self.stranded), "forgotten: health doesn't name misplaced data"
        for row in self.machine.state.standbys.of_volume(*KEY):
            if row.state == "called" and not self.holder:
                assert self.versions[row.node_id] >= self.data, "outdated: an earlier version gets updated data"
                self.holder = self.last = row.node_id
                takes(self.machine, self.holder)
                self.reports(self.holder)
        if self.holder and set(self.versions.values()) == {self.versions[self.holder]} and not self.down:
            self.data = self.versions[self.holder]  # All hosts agree again, so the next update is guarded.


def run(seeds):
    for seed in seeds:
        owner = Owner(seed)
        for _ in range(30):
            owner.step()


def test_all_rules_hold():
    run(range(15))


@pytest.mark.nightly
def test_all_rules_hold_for_many_seeds():
    run(range(15, 300))


@pytest.mark.nightly
@pytest.mark.parametrize(("name", "rule"), [("_is_awaited", "outdated"), ("loss_refusal", "deleted")])
def test_a_breach_is_found(name, rule):
    with mock.patch.object(queue, name, return_value=None), pytest.raises(AssertionError, match=f"^{rule}:"):
        run(range(200))
