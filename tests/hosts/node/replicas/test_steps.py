"""A host's decisions, case by case. The numbers are those of the rules in volstore/registry/core/replicas/README.md."""

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import FROZEN, LONE, PRIMARY, SEEKING, SOURCE, STANDBY, STOPPED, TARGET, orders
from volstore.hosts.node.replicas import drbd
from volstore.hosts.node.replicas.drbd import CONSISTENT, DISKLESS, INCONSISTENT, OUTDATED, Seen
from volstore.hosts.node.replicas.steps import Ask, Do, at_shutdown, next_step, why_closed
from volstore.protocol.replicas import BEHIND, CURRENT, RESYNC, TAKE_OVER, UNPROVEN
from volstore.registry.core.replicas.requests import RULES


def owner(*states, **more):
    return orders(*states, owner="own", **more)


def idle(*states, **more):
    return orders(*states, wanted=False, **more)


WRITING_ALONE = replace(LONE, primary=True)
NO_DISK = replace(PRIMARY, disk=DISKLESS, disk_works=False, users=True)
BROKEN = replace(STOPPED, disk_works=False)
NEW = replace(STANDBY, disk=INCONSISTENT, peer_disk=INCONSISTENT)
UNHEARD = replace(FROZEN, connection=drbd.STANDALONE, unheard=True)
RESTING = replace(LONE, holds_back=True)
BLANK = orders(UNPROVEN, UNPROVEN, blank=True)
RESTARTED = replace(LONE, disk=CONSISTENT)
IN_ORDER = replace(STOPPED, left_in_order=True)
UNCOMPARED = replace(STANDBY, has_full_bitmap=True)


def leading(*states, **more):
    return replace(idle(*states, **more), leads=True)


CASES = {
    "17: a crashed copy says detached": (idle(), STOPPED, "detached"),
    "17: so does an orderly copy that isn't current": (idle(UNPROVEN), IN_ORDER, "detached"),
    "17: an orderly copy waits for its disk": (idle(), replace(IN_ORDER, disk_works=False), Do.WAIT),
    "17: and minds its mark": (idle(), replace(IN_ORDER, went_back=True), "went-back"),
    "17: it meets a current copy": (idle(), RESTARTED, Do.CONNECT),
    "17: but not the owner": (idle(owner="other"), RESTARTED, Do.WAIT),
    "17: nor an unproven copy": (idle(CURRENT, UNPROVEN), RESTARTED, Do.WAIT),
    "17: it takes over if it is wanted": (orders(CURRENT, UNPROVEN), RESTARTED, "take-over"),
    "17: a copy that may have crashed doesn't": (orders(CURRENT, BEHIND), RESTARTED, Do.CONNECT),
    "17: nor does an outdated disk": (orders(CURRENT, UNPROVEN), replace(LONE, disk=OUTDATED), Do.CONNECT),
    "18: the last current copy resyncs the other": (leading(UNPROVEN, UNPROVEN), UNCOMPARED, Do.RESYNC_ALL),
    "18: also after a try has made it current": (leading(CURRENT, UNPROVEN), UNCOMPARED, Do.RESYNC_ALL),
    "18: the other copy doesn't": (idle(UNPROVEN, UNPROVEN), UNCOMPARED, "in-step"),
    "18: not with an empty bitmap": (leading(CURRENT, UNPROVEN), STANDBY, "in-step"),
    "18: not without a connection": (leading(UNPROVEN, UNPROVEN), replace(SEEKING, has_full_bitmap=True), Do.WAIT),
    "the owner serves": (owner(), PRIMARY, Do.SERVE),
    "an unwanted owner waits for its users": (owner(wanted=False), replace(PRIMARY, users=True), Do.WAIT),
    "and for the kernel": (owner(wanted=False), replace(PRIMARY, kernel_uses=True), Do.WAIT),
    "and then steps down": (owner(wanted=False), PRIMARY, Do.DEMOTE),
    "and lets go": (owner(wanted=False), STANDBY, "let-go"),
    "19: a primary without a disk freezes itself": (owner(), NO_DISK, Do.DISCONNECT),
    "19: also beside the only current copy": (owner(UNPROVEN), NO_DISK, Do.DISCONNECT),
    "19: or while it seeks an older copy": (
        owner(CURRENT, BEHIND),
        replace(NO_DISK, connection=drbd.CONNECTING),
        Do.DISCONNECT,
    ),
    "19: and then kills its users": (owner(), replace(NO_DISK, connection=drbd.STANDALONE, frozen=True), Do.KILL),
    "a primary is never overwritten": (owner(UNPROVEN), replace(TARGET, primary=True, users=True), Do.KILL),
    "a holder disconnects from a copy that leaves": (replace(owner(), apart=True), PRIMARY, Do.DISCONNECT),
    "and says that they have parted": (replace(owner(CURRENT, UNPROVEN), apart=True), WRITING_ALONE, "parted"),
    "and doesn't connect again": (replace(owner(CURRENT, BEHIND), apart=True), WRITING_ALONE, Do.SERVE),
    "a secondary without a disk stops": (idle(), replace(STANDBY, disk=DISKLESS), Do.DOWN),
    "only one host skips the first sync": (replace(BLANK, node_id="b"), NEW, Do.WAIT),
    "and not beside a written disk": (BLANK, replace(NEW, peer_disk=drbd.UP_TO_DATE), Do.WAIT),
    "nor without a connection": (BLANK, replace(NEW, connection=drbd.CONNECTING), Do.WAIT),
    "a frozen owner connects when the servers are silent": (owner(), UNHEARD, Do.CONNECT),
    "but not to an ousted owner": (owner(CURRENT, UNPROVEN, ousted="other"), UNHEARD, "alone"),
    "nor to a copy that leaves": (replace(owner(), apart=True), UNHEARD, "alone"),
    "nor twice": (owner(), replace(FROZEN, unheard=True), "alone"),
    "two copies that are behind part": (idle(BEHIND, BEHIND), SEEKING, Do.DISCONNECT),
    "and stay apart": (idle(BEHIND, BEHIND), LONE, Do.WAIT),
    "a source rests after a failed resync": (idle(CURRENT, BEHIND), RESTING, Do.WAIT),
    "unless it needs its peer to become current": (idle(UNPROVEN, UNPROVEN), RESTING, Do.CONNECT),
    "or has nothing to send": (idle(), RESTING, Do.CONNECT),
    "2: a takeover disconnects first": (orders(owner="other"), SEEKING, Do.DISCONNECT),
    "2: a connected owner keeps the volume": (orders(owner="other"), STANDBY, Do.WAIT),
    "2: an unwanted copy takes nothing": (idle(), SEEKING, Do.WAIT),
    "3: an ousted primary kills first": (orders(owner="other"), replace(FROZEN, users=True), Do.KILL),
    "3: also if nobody is the owner": (orders(), replace(PRIMARY, users=True), Do.KILL),
    "3: also before a resync": (orders(), replace(SOURCE, primary=True, users=True), Do.KILL),
    "4: the owner's copy isn't overwritten": (idle(owner="other"), SOURCE, Do.WAIT),
    "5: doubted orders get a recall": (replace(orders(), doubted_since=1), FROZEN, Do.RECALL),
    "5: and no step": (replace(owner(), doubted_since=1, recalled=True), FROZEN, Do.WAIT),
    "7: a failed disk is reported": (orders(), BROKEN, "detached"),
    "7: also beside an unproven copy": (orders(CURRENT, UNPROVEN), BROKEN, "detached"),
    "7: but only once": (orders(UNPROVEN), BROKEN, Do.WAIT),
    "7: and not if it has every write": (orders(CURRENT, BEHIND), BROKEN, Do.WAIT),
    "9: the new owner stays away": (owner(CURRENT, BEHIND, ousted="other"), WRITING_ALONE, Do.SERVE),
    "9: also as a secondary": (idle(CURRENT, BEHIND, ousted="other"), LONE, Do.WAIT),
    "9: until the ousted owner lets go": (idle(BEHIND, owner="other", ousted="own"), STOPPED, "let-go"),
    "9: and then connects": (owner(CURRENT, BEHIND), WRITING_ALONE, Do.CONNECT),
    "10: the other copy speaks first": (idle(UNPROVEN, owner="other"), STANDBY, "in-step"),
    "10: and only once": (idle(UNPROVEN, witness="own"), STANDBY, Do.WAIT),
    "10: the owner waits for that": (owner(CURRENT, UNPROVEN), PRIMARY, Do.SERVE),
    "10: and speaks last": (owner(CURRENT, UNPROVEN, witness="other"), PRIMARY, "in-step"),
    "10: not during a resync": (idle(UNPROVEN), replace(STANDBY, connection=drbd.TARGET), Do.WAIT),
    "10: not with an old disk": (idle(UNPROVEN), replace(STANDBY, disk=OUTDATED), Do.WAIT),
    "10: not beside a failed disk": (idle(UNPROVEN), replace(STANDBY, peer_disk=DISKLESS), Do.WAIT),
    "10: not if this copy is behind": (idle(BEHIND), STANDBY, Do.WAIT),
    "10: not if the other is behind": (idle(CURRENT, BEHIND), STANDBY, Do.WAIT),
    "11: a primary that writes alone has parted": (owner(CURRENT, UNPROVEN), WRITING_ALONE, "parted"),
    "11: so has the peer of an outdated disk": (idle(), replace(SEEKING, peer_disk=OUTDATED), "parted"),
    "11: and of a partly written disk": (idle(), replace(SEEKING, peer_disk=INCONSISTENT), "parted"),
    "11: not while connected": (idle(), replace(STANDBY, peer_disk=INCONSISTENT), Do.WAIT),
    "11: not with an old disk": (idle(), replace(SEEKING, disk=CONSISTENT, peer_disk=OUTDATED), Do.WAIT),
    "11: not if unproven": (idle(UNPROVEN), replace(SEEKING, peer_disk=OUTDATED), Do.WAIT),
    "11: not from the owner": (idle(owner="other"), replace(SEEKING, peer_disk=OUTDATED), Do.WAIT),
}
"""The orders, the look at DRBD, and the step or request that follows."""


@pytest.mark.parametrize("case", CASES)
def test_the_next_step(case):
    told, seen, step = CASES[case]
    assert next_step(told, seen) == (step if isinstance(step, Do) else Ask(step))


@pytest.mark.parametrize(
    ("told", "seen", "step", "grants"),
    [
        (owner(), FROZEN, Do.AGREE, ["alone", "take-over"]),
        (owner(wanted=False), replace(FROZEN, handler=""), Do.RESUME, ["alone", "take-over"]),
        (idle(), SOURCE, Do.AGREE, ["resync"]),
        (owner(), replace(SOURCE, primary=True), Do.AGREE, ["resync"]),
        (owner(), STANDBY, Do.PROMOTE, ["promote", "take-over"]),
        (owner(), LONE, Do.PROMOTE, ["take-over", "promote"]),
        (orders(), STOPPED, Do.ATTACH, ["detached"]),
        (orders(BEHIND), STOPPED, Do.ATTACH, ["detached"]),
        (idle(), IN_ORDER, Do.ATTACH, ["let-go"]),
        (orders(CURRENT, UNPROVEN), RESTARTED, Do.PROMOTE, ["take-over", "promote"]),
    ],
)
def test_a_step_that_can_lose_writes_needs_its_own_grant(told, seen, step, grants):
    for granted in ("", *RULES):
        assert next_step(told, seen, granted) == (step if granted in grants else Ask(grants[0])), granted


@pytest.mark.parametrize("state", [UNPROVEN, BEHIND])
@pytest.mark.parametrize("chosen", ["own", ""])
def test_a_copy_that_is_not_current_is_never_promoted(state, chosen):
    for granted in ("", *RULES):
        for disk in (drbd.UP_TO_DATE, CONSISTENT, OUTDATED):
            assert next_step(orders(state, chosen=chosen), replace(LONE, disk=disk), granted) is Do.CONNECT


def test_an_ousted_owner_stays_frozen_while_the_kernel_uses_its_mount():
    ousted = orders(UNPROVEN, CURRENT, owner="other", ousted="own")
    seen = Seen(drbd.STANDALONE, primary=True, disk=drbd.UP_TO_DATE, frozen=True, kernel_uses=True)
    assert next_step(ousted, replace(seen, users=True)) is Do.KILL
    assert next_step(ousted, seen) is Do.NEED_RESET
    assert next_step(ousted, replace(seen, kernel_uses=False)) is Do.DETACH


@pytest.mark.parametrize("disk", [drbd.CONSISTENT, drbd.OUTDATED, drbd.INCONSISTENT])
@pytest.mark.parametrize("chosen", ["own", "other", ""])
def test_only_a_whole_disk_that_an_operator_has_chosen_is_promoted_by_force(disk, chosen):
    step = next_step(orders(CURRENT, BEHIND, chosen=chosen), Seen(drbd.STANDALONE, disk=disk), TAKE_OVER)
    assert (step is Do.PROMOTE_BY_FORCE) == (chosen == "own" and disk != drbd.INCONSISTENT)
    assert step is not Do.PROMOTE


def test_a_copy_that_is_behind_never_overwrites_the_other_copy():
    seen = Seen(drbd.BEFORE_SOURCE, disk=drbd.UP_TO_DATE, peer_disk=drbd.CONSISTENT, handler=drbd.BEFORE_RESYNC)
    assert next_step(orders(BEHIND, CURRENT), seen) is Do.REFUSE
    assert next_step(orders(UNPROVEN, CURRENT), seen) == Ask(RESYNC)


@pytest.mark.parametrize("blank", [True, False])
def test_only_a_blank_pair_skips_its_first_sync(blank):
    seen = Seen(drbd.CONNECTED, disk=drbd.INCONSISTENT, peer_disk=drbd.INCONSISTENT)
    assert next_step(orders(UNPROVEN, UNPROVEN, blank=blank), seen) is (Do.SKIP_FIRST_SYNC if blank else Do.WAIT)


def test_a_mount_that_waits_for_a_connection_names_the_addresses_and_the_port():
    seeking = replace(NEW, connection=drbd.CONNECTING)
    assert why_closed(BLANK, seeking).endswith("with `volstore node doctor`")
    assert "doctor" not in why_closed(BLANK, NEW)


@pytest.mark.parametrize(
    ("seen", "step"),
    [
        (STANDBY, Do.DOWN),
        (PRIMARY, Do.DEMOTE),
        (NO_DISK, Do.DISCONNECT),
        (replace(NO_DISK, connection=drbd.STANDALONE), Do.KILL),
        (replace(FROZEN, users=True), Do.KILL),
        (replace(UNHEARD, kernel_uses=True), Do.NEED_RESET),
    ],
)
def test_a_shutdown_kills_only_users_that_can_not_write(seen, step):
    assert at_shutdown(seen) is step
