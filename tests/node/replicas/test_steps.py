"""The decisions that the search in tests/simulation/replicas/ doesn't reach."""

import pytest
from msgspec.structs import replace

from volstore.node.replicas import drbd
from volstore.node.replicas.drbd import Seen
from volstore.node.replicas.steps import Ask, Do, next_step
from volstore.protocol.replicas import BEHIND, CURRENT, RESYNC, TAKE_OVER, UNPROVEN, Copy, Orders, Pair


def orders(own, other, **roles):
    copies = Copy("own", "a", "vg0", "10.0.0.1", own), Copy("other", "b", "vg0", "10.0.0.2", other)
    return Orders("a", Pair(copies, **roles), wanted=True)


def test_an_ousted_owner_stays_frozen_while_the_kernel_uses_its_mount():
    ousted = orders(UNPROVEN, CURRENT, owner="other", ousted="own")
    seen = Seen(drbd.STANDALONE, primary=True, disk=drbd.UP_TO_DATE, frozen=True, kernel_uses=True)
    assert next_step(ousted, replace(seen, users=True)) is Do.KILL
    assert next_step(ousted, seen) is Do.NEED_RESET
    assert next_step(ousted, replace(seen, kernel_uses=False)) is Do.DETACH


@pytest.mark.parametrize("disk", [drbd.CONSISTENT, drbd.OUTDATED, drbd.INCONSISTENT])
@pytest.mark.parametrize("chosen", ["own", ""])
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
