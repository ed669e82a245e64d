"""The receivers of notifications, the record of what they were told, and what a restore does to both."""

import pytest

from tests.registry.core.machine import Machine
from tests.registry.core.restores.helpers import backup_of, restore
from volstore.registry.core.notify.commands import RecordTold, SetReceivers
from volstore.registry.core.notify.rows import WEBHOOK, Receivers, Told
from volstore.registry.core.restores import restoring


def set_up():
    machine = Machine()
    machine.done(SetReceivers("https://a", "https://alive"))
    machine.done(RecordTold(Told(WEBHOOK, machine.state.index, {"full": "db is full"})))
    return machine


def test_only_a_new_receiver_hears_of_the_problems_again():
    machine = set_up()
    tables = machine.state.notifications
    late = tables.told.get(WEBHOOK)
    machine.done(SetReceivers(alive_url=""))
    assert (tables.in_use, tables.told.get(WEBHOOK)) == (Receivers("https://a"), late)
    machine.done(SetReceivers("https://b"))
    machine.done(RecordTold(late))
    assert not tables.told.get(WEBHOOK).problems
    assert "https" not in repr((tables.in_use, SetReceivers("https://b")))


@pytest.fixture(params=[True, False], ids=["in place", "as a whole"])
def _each_way_to_restore(request, monkeypatch):
    monkeypatch.setattr(restoring, "knows_the_world", lambda state: request.param)


@pytest.mark.usefixtures("_each_way_to_restore")
def test_a_restore_does_not_turn_notifications_on_again():
    machine = set_up()
    backup = backup_of(machine)
    machine.done(SetReceivers(off=True))
    restore(machine, backup)
    assert machine.state.notifications.receivers == Receivers(off=True)


@pytest.mark.usefixtures("_each_way_to_restore")
@pytest.mark.parametrize(("url", "used"), [(None, ("https://a", "https://alive")), ("https://b", ("https://b", ""))])
def test_a_second_cluster_uses_the_urls_only_when_asked_to(url, used):
    second = Machine()
    restore(second, backup_of(set_up()))
    assert second.state.notifications.in_use == Receivers()
    second.done(SetReceivers(url))
    assert second.state.notifications.in_use == Receivers(*used)
    assert not second.state.notifications.told.get(WEBHOOK).problems
