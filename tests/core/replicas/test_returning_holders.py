"""A holder that boots before any takeover keeps its claim, and gets its data from the copy that has kept running."""

import pytest

from tests.core.replicas.cluster import DISK, KEY, ask, held, sees, shown, wanted
from volstore.core.nodes.commands import SetNodeStatus
from volstore.core.replicas.demand import orders_for
from volstore.core.standbys.commands import JoinQueue
from volstore.protocol.replicas import DETACHED, LET_GO, PARTED, TAKE_OVER


def returned(**more):
    machine = held(standby=False, **more)
    sees(machine, "b", disk="UpToDate")
    ask(machine, "a", LET_GO, DETACHED)
    sees(machine, "a", disk="Consistent")
    return machine


def yields(machine):
    return orders_for(machine.state, machine.state.replicas.get(DISK), "a").yields


def test_the_other_copy_goes_on_alone_first_and_ends_no_claim():
    machine = returned()
    assert yields(machine)
    ask(machine, "b", TAKE_OVER, PARTED)
    assert (shown(machine), yields(machine), wanted(machine)) == ("a:behind b:current*", False, "")
    assert (list(machine.volume("v").write_claims), machine.state.attachments.host("a").revoked) == (["a"], ())


def test_a_standby_still_gets_the_volume_if_the_holder_dies_again_meanwhile():
    machine = returned()
    ask(machine, "b", TAKE_OVER, PARTED)
    machine.done(JoinQueue(*KEY, "b", "boot", "run"))
    machine.done(SetNodeStatus("a", "down"))
    assert "b" not in wanted(machine)
    ask(machine, "b", LET_GO, TAKE_OVER)
    assert (wanted(machine), list(machine.volume("v").write_claims)) == ("b", [])


@pytest.mark.parametrize(
    "cause", [lambda machine: ask(machine, "b", DETACHED), lambda machine: sees(machine, "b", disk="Outdated")]
)
def test_the_holder_is_woken_and_connects_if_the_other_copy_can_not_go_on_alone(cause):
    machine = returned()
    before = machine.state.attachments.host("a").work_index
    cause(machine)
    assert (yields(machine), wanted(machine)) == (False, "a")
    assert machine.state.attachments.host("a").work_index > before


def test_the_source_of_a_resync_is_not_promoted():
    machine = returned()
    sees(machine, "a", disk="Inconsistent", connected=True)
    assert wanted(machine) == "a"


def test_servers_of_level_12_order_neither_half():
    machine = returned(level=12)
    assert (yields(machine), wanted(machine)) == (False, "a")
