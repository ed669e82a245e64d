"""The commands about replicated disks, step by step. tests/simulation/replicas/ searches their races."""

import pytest
from msgspec.structs import replace

from tests.registry.core.attachments.helpers import report
from tests.registry.core.machine import volume
from tests.registry.core.replicas.cluster import (
    DISK,
    KEY,
    ask,
    create,
    held,
    hosts,
    pair,
    refusal,
    replicated,
    request,
    sees,
    shown,
    wanted,
)
from volstore.protocol import replicas
from volstore.protocol.replicas import ALONE, DETACHED, IN_STEP, LET_GO, PARTED, PROMOTE, RESYNC, TAKE_OVER
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume, ReleaseClaim
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.failover.commands import PauseFailover, SetFailover
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.replicas.commands import OUTDATED, UseCopy
from volstore.registry.core.replicas.requests import RULES


def test_only_the_current_owner_ends_a_disks_blankness():
    machine = hosts()
    create(machine, on="a,b")
    machine.done(ClaimVolume(*KEY, "a", WRITE))
    for node in "ab":
        ask(machine, node, IN_STEP)
    assert "isn't the owner" in refusal(machine, request(machine, "a", replicas.FORMATTED))
    ask(machine, "a", PROMOTE)
    failed = machine.restored()
    ask(failed, "a", DETACHED)
    assert "isn't current" in refusal(failed, request(failed, "a", replicas.FORMATTED))
    ask(machine, "a", replicas.FORMATTED)
    assert (pair(failed).blank, pair(machine).blank) == (True, False)


def test_every_request_has_a_rule():
    words = {value for name, value in vars(replicas).items() if name.isupper() and isinstance(value, str)}
    others = "CURRENT UNPROVEN BEHIND CONTENT DISK_FAILED DISK_LOST SPLIT_BRAIN NEEDS_RESET STUCK UNLISTED STAYS_APART"
    others += " RESETS"
    assert words - RULES.keys() == {getattr(replicas, name) for name in others.split()}


def test_a_request_counts_once_and_only_from_the_host_of_its_copy():
    machine = replicated()
    command, index = request(machine, "a", LET_GO), machine.state.index
    assert "is no request" in refusal(machine, replace(command, request="dance"))
    assert "isn't replicated" in refusal(machine, replace(command, external_id="other"))
    assert "no copy on node c" in refusal(machine, replace(command, node_id="c"))
    assert "was replaced" in refusal(machine, replace(command, node_id="b"))
    machine.done(command)
    assert machine.do(command).status == OUTDATED
    assert [machine.state.attachments.host(node).work_index > index for node in "abc"] == [True, True, False]


def test_a_move_needs_a_claim_and_the_old_owners_word():
    machine = held(standby=False)
    machine.done(ReleaseClaim(*KEY, "a", 0))
    report(machine, "a")
    assert wanted(machine) == ""
    machine.done(ClaimVolume(*KEY, "b", WRITE))
    assert "the other copy is the owner" in refusal(machine, request(machine, "b", PROMOTE))
    assert "isn't due" in refusal(machine, request(machine, "b", TAKE_OVER))
    ask(machine, "a", LET_GO)
    assert "isn't due" in refusal(machine, request(machine, "a", PROMOTE))
    ask(machine, "b", PROMOTE)
    assert shown(machine) == "a:current b:current*"


def test_a_takeover_revokes_one_disk_and_calls_the_standby():
    machine = held()
    machine.register(volume("w"))
    machine.done(ClaimVolume("default", "w", "a", WRITE))
    assert "isn't due" in refusal(machine, request(machine, "b", TAKE_OVER))
    machine.done(SetNodeStatus("a", "down"))
    ask(machine, "b", TAKE_OVER)
    host = machine.state.attachments.host("a")
    assert (shown(machine), wanted(machine)) == ("a:unproven b:current*", "b")
    assert (host.fenced, [note.external_id for note in host.revoked]) == (False, ["ext-v"])
    assert [row.external_id for row in machine.state.attachments.on_node("a")] == ["ext-w"]
    assert machine.state.standbys.get(*KEY, "b").state == "called"
    machine.done(ClaimVolume(*KEY, "b", WRITE))

    assert "isn't the owner" in refusal(machine, request(machine, "a", ALONE))
    assert pair(machine).ousted == pair(machine).copies[0].id
    ask(machine, "b", PARTED)
    ask(machine, "a", LET_GO, DETACHED)
    report(machine, "a")
    assert pair(machine).ousted == ""
    assert "needs a resync" in refusal(machine, request(machine, "a", IN_STEP))
    ask(machine, "b", RESYNC)
    assert "must say so first" in refusal(machine, request(machine, "b", IN_STEP))
    ask(machine, "a", IN_STEP)
    assert shown(machine) == "a:unproven b:current*"
    ask(machine, "b", IN_STEP)
    assert (shown(machine), machine.state.attachments.host("a").revoked) == ("a:current b:current*", ())


@pytest.mark.parametrize("hindrance", ["no standby", "manual", "paused"])
def test_a_host_that_is_down_keeps_its_volume_until_a_fence_if_nothing_may_take_it(hindrance):
    machine = held(standby=hindrance != "no standby")
    if hindrance != "no standby":
        machine.done(SetFailover(*KEY, "manual") if hindrance == "manual" else PauseFailover(True))
    machine.done(SetNodeStatus("a", "down"))
    assert "isn't due" in refusal(machine, request(machine, "b", TAKE_OVER))
    machine.done(FenceNode("a", True))
    ask(machine, "b", TAKE_OVER)
    assert wanted(machine) == "b"


def test_an_unused_copy_goes_on_alone_when_its_peer_is_down_and_then_outlasts_a_boot():
    machine = replicated()
    machine.done(SetNodeStatus("b", "down"))
    ask(machine, "a", TAKE_OVER, PARTED)
    assert "a" not in wanted(machine)
    ask(machine, "a", LET_GO, DETACHED)
    assert shown(machine) == "a:current b:behind"
    assert "must not overwrite" in refusal(machine, request(machine, "b", RESYNC))


def test_two_copies_that_have_both_started_anew_wait_for_each_other():
    machine = held()
    for node in "ab":
        ask(machine, node, LET_GO, DETACHED)
    for node in "ab":
        assert "isn't current" in refusal(machine, request(machine, node, TAKE_OVER))
    ask(machine, "a", RESYNC, PROMOTE)
    assert shown(machine) == "a:current* b:unproven"


def test_an_older_copy_is_used_only_in_the_epoch_that_was_shown_and_after_a_fence_of_the_owner():
    machine = held()
    sees(machine, "b", disk="Outdated")
    early = UseCopy(*DISK, "b", pair(machine).epoch)
    ask(machine, "a", ALONE, PARTED)
    assert machine.do(early).status == OUTDATED
    before, command = pair(machine), UseCopy(*DISK, "b", pair(machine).epoch)
    machine.done(SetNodeStatus("a", "down"))
    assert "volstore node fence a" in refusal(machine, command)
    machine.done(FenceNode("a", True))
    machine.done(command)
    kept, new = pair(machine).sides("b")
    assert (shown(machine), pair(machine).chosen) == ("b:current a:behind", kept.id)
    assert new.id not in [copy.id for copy in before.copies]
    ask(machine, "b", TAKE_OVER, RESYNC)
    assert pair(machine).chosen == ""


@pytest.mark.parametrize("offset", [-1, 1])
def test_a_request_or_a_choice_needs_the_present_epoch(offset):
    machine = held()
    for command in (request(machine, "a", ALONE), UseCopy(*DISK, "b", 0)):
        assert machine.do(replace(command, epoch=pair(machine).epoch + offset)).status == OUTDATED


def test_a_grant_names_the_epoch_that_it_began():
    machine = held()
    before = pair(machine).epoch
    assert before < int(machine.done(request(machine, "a", ALONE)).text) == pair(machine).epoch


def test_a_fenced_node_takes_nothing_over():
    machine = replicated()
    machine.done(SetNodeStatus("a", "down"))
    machine.done(FenceNode("b", True, force=True))
    assert "isn't due" in refusal(machine, request(machine, "b", TAKE_OVER))


@pytest.mark.parametrize("name", [LET_GO, DETACHED, IN_STEP])
def test_the_requests_of_a_standby_take_nothing_from_the_holder(name):
    machine = held()
    ask(machine, "b", name)
    assert (list(machine.volume("v").write_claims), wanted(machine)) == (["a"], "a")
