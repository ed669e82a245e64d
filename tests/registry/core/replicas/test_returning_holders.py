"""A holder that boots before any takeover keeps its claim, and gets its data from the copy that has kept running."""

import pytest
from msgspec.structs import replace

from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    create,
    held,
    hosts,
    replicated,
    returned,
    sees,
    shown,
    wanted,
    yields,
)
from volstore.protocol.replicas import DETACHED, LET_GO, PARTED, RESYNC, TAKE_OVER, WENT_BACK
from volstore.registry.core.failover.commands import PauseFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.condition import conditions
from volstore.registry.core.replicas.demand import orders_for
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.health.nodes.problems import fence_helps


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


@pytest.mark.parametrize(("level", "waits"), [(13, False), (LEVEL, True)])
@pytest.mark.parametrize("disk", ["Diskless", "Consistent"])
def test_the_holder_also_waits_for_a_current_copy_that_starts_after_a_shutdown(level, waits, disk):
    machine = returned(level=level)
    sees(machine, "b", disk=disk)
    orders = orders_for(machine.state, machine.state.replicas.get(DISK), "b")
    assert (yields(machine), orders.wanted) == (waits, waits)


@pytest.mark.parametrize(("disk", "promoted"), [("Consistent", "ab"), ("UpToDate", "a")])
def test_a_copy_that_has_stayed_current_is_promoted_whatever_the_other_disk_is(disk, promoted):
    machine = returned()
    sees(machine, "a", disk="UpToDate")
    sees(machine, "b", disk=disk)
    assert wanted(machine) == promoted


@pytest.mark.parametrize(
    ("node", "said", "can_serve"), [("b", LET_GO, True), ("b", DETACHED, False), ("a", WENT_BACK, False)]
)
def test_a_fence_of_a_dead_holder_is_advised_if_the_other_copy_has_stayed_current(node, said, can_serve):
    machine = held()
    machine.done(PauseFailover(True))
    ask(machine, node, said)
    sees(machine, "b", disk="Consistent")
    machine.done(SetNodeStatus("a", "down"))
    (copy,) = (one for one in conditions(machine.state, machine.state.replicas.get(DISK)) if one.node_id == "b")
    assert (copy.is_good, copy.state == "current", fence_helps(machine.state, "a")) == (can_serve,) * 3


def leaders(machine):
    return "".join(node for node in "ab" if orders_for(machine.state, machine.state.replicas.get(DISK), node).leads)


@pytest.mark.parametrize(("first", "last"), ["ab", "ba"])
def test_the_copy_that_was_current_last_leads_even_if_the_clock_has_gone_back(first, last):
    machine = replicated()
    assert leaders(machine) == ""
    ask(machine, first, DETACHED)
    assert leaders(machine) == last
    (lag,) = machine.state.replicas.lags
    machine.state.replicas.lags.put(replace(lag, since=lag.since + 10**18))
    ask(machine, last, DETACHED)
    assert leaders(machine) == last
    ask(machine, first, RESYNC)
    assert leaders(machine) == first


def test_nobody_leads_a_new_pair_or_one_with_a_copy_that_is_behind_or_at_level_13():
    new, parted, old = hosts(), returned(), returned(level=13)
    create(new, on="a,b")
    ask(parted, "b", TAKE_OVER, PARTED)
    assert [leaders(machine) for machine in (new, parted, old)] == ["", "", ""]
