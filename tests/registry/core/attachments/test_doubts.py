"""A disk stays its node's for as long as it may be attached or mounted there."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import call, end, fleet, given_up, release, report, row, take, the
from tests.registry.core.machine import volume
from tests.registry.core.restores.helpers import MOUNT, tell
from volstore.registry.core.attachments import claiming, fences, unanswered_attach
from volstore.registry.core.attachments.commands import CancelOperation, FenceNode, ReportOutcome
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import READ, WRITE


def attaching():
    machine = fleet()
    take(machine, "a1")
    return machine


@pytest.mark.parametrize("mode", [READ, WRITE])
def test_the_node_is_told_what_to_mount_where_and_in_which_mode(mode):
    machine = fleet()
    machine.register(volume(context={"share": "db"}))
    take(machine, "a1", mode, "/data")
    end(machine, device="/dev/sdb")
    assert [(claim.mode, claim.path) for claim in the(machine).claims] == [(mode, "/data")]
    assert the(machine).volume_context == {"share": "db"}
    assert (the(machine).external_node_id, the(machine).publish_context) == ("storage-n1", {"device": "/dev/sdb"})


@pytest.mark.parametrize("strict", ["single-node-writer", "multi-node-single-writer"])
def test_the_stricter_mode_counts_if_two_nodes_use_a_disk_in_different_modes(strict):
    machine, many = attaching(), "multi-node-multi-writer"
    for held, asked in ((strict, many), (many, strict), (many, many)):
        why = claiming._in_the_way(
            replace(the(machine), access_mode=held), replace(machine.volume("v"), access_mode=asked), WRITE
        )
        assert bool(why) == (held != asked)


def test_an_attach_is_not_ended_by_a_cancel_or_by_an_attempt_that_never_was():
    machine = attaching()
    end(machine, "UNAVAILABLE")
    for command in (CancelOperation(call(machine).id), ReportOutcome(call(machine).id, 2, "OK")):
        assert machine.do(command).status >= 400
    assert the(machine).state == "attaching"


@pytest.mark.parametrize("first", ["OK", "UNAVAILABLE"])
def test_a_refused_attach_says_nothing_about_an_earlier_one(first):
    machine = attaching()
    report(machine)
    end(machine, first)
    report(machine, boot="next")
    machine.pass_(5)
    end(machine, "INVALID_ARGUMENT")
    release(machine, "a1")
    report(machine, boot="next")
    assert (call(machine).kind, take(machine, "a2")[0]) == ("detach", 409)


def test_a_refused_detach_is_not_the_first_of_the_two_that_a_doubt_needs():
    machine = attaching()
    end(machine, "UNAVAILABLE")
    release(machine, "a1")
    report(machine)
    end(machine, "INVALID_ARGUMENT")
    end(machine)
    assert the(machine).state == "detaching"


@pytest.mark.parametrize(("caller", "waits"), [("n1", False), ("n2", True), ("", True)])
def test_a_power_cut_ends_only_the_unanswered_attaches_of_the_hosts_own_driver(caller, waits):
    machine = fleet()
    given_up(machine)
    machine.state.attachments.put(replace(the(machine), attach_by=caller), machine.state.index)
    unanswered_attach.driver_ended(machine.state, "n1", confirm_at=1)
    assert (the(machine).attach_until > 0, call(machine).not_before > 1) == (waits, waits)


@pytest.mark.parametrize(("second", "caller"), [("n2", "n2"), ("n1", "")])
def test_unanswered_attaches_of_two_drivers_are_ended_by_neither(second, caller):
    machine = fleet()
    given_up(machine)
    noted = unanswered_attach.unanswered(
        machine.state, replace(call(machine), executors=(second,)), replace(the(machine), attach_by="n2")
    )
    assert noted.attach_by == caller


@pytest.mark.parametrize("how", ["fence", "fence of an unlisted mount", "revoke"])
def test_a_node_is_woken_and_told_which_disk_it_has_lost(how):
    machine = fleet(attaches=False)
    if "unlisted" in how:
        tell(machine, "n1", MOUNT)
    else:
        take(machine, "a1")
        report(machine, "n1", "a1", staged=True)
    if how == "revoke":
        machine.pass_(1)
        fences.revoke(machine.state, the(machine))
    else:
        machine.done(FenceNode("n1", True, force=True))
    host = machine.state.attachments.host("n1")
    assert ([note.external_id for note in host.revoked], host.work_index, row(machine)) == (
        ["ext-v"],
        machine.state.index,
        None,
    )


@pytest.mark.parametrize("how", ["fence", "revoke"])
def test_a_node_that_loses_a_second_disk_must_still_give_up_the_first(how):
    machine = fleet(attaches=False)
    machine.register(volume("w", external_id="ext-w"))
    for id in "vw":
        machine.done(ClaimVolume("default", id, "a1", WRITE))
    fences.revoke(machine.state, the(machine))
    if how == "revoke":
        fences.revoke(machine.state, machine.state.attachments.get(("p", "ext-w", "n1")))
    else:
        machine.done(FenceNode("n1", True, force=True))
    assert [note.external_id for note in machine.state.attachments.host("n1").revoked] == ["ext-v", "ext-w"]


@pytest.mark.parametrize(("held", "asked"), [(READ, WRITE), (WRITE, READ)])
def test_a_claim_does_not_change_its_mode_while_its_node_has_the_mount(held, asked):
    machine = fleet("multi-node-single-writer")
    take(machine, "a1", held)
    assert "in another mode" in take(machine, "a1", asked)[1]


def test_a_fence_that_is_brought_back_ends_only_after_a_newer_report():
    before, machine = attaching(), fleet()
    before.done(FenceNode("n1", True, force=True))
    while machine.state.index <= before.state.index:
        report(machine, "n2")
    fences.fence_again(machine.state, before.state.attachments.host("n1"))
    for index, status in ((before.state.index, 409), (machine.state.index, 200)):
        assert report(machine, index=index) == (200, "")
        assert machine.do(FenceNode("n1", False)).status == status
