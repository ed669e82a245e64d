"""A clone never replaces a host that can answer, the two never alternate, and a reset costs only seconds."""

from contextlib import ExitStack
from unittest import mock

import pytest

from tests.parts import nightly
from tests.simulation.failover.clones import ClonesWorld, NamingAgent, NamingWorld
from tests.simulation.failover.rules import Broken
from volstore.registry.core.nodes import boots
from volstore.registry.core.nodes.boot_rows import NodeBoots
from volstore.registry.http.auth import boots as gate


@pytest.mark.parametrize("seed", [0, 1, *nightly(range(2, 12))])
def test_all_rules_hold(seed):
    assert ClonesWorld(seed).run().clones


@pytest.mark.parametrize("seed", [0, *nightly(range(1, 8))])
def test_the_wait_of_a_new_boot_breaks_no_rule_of_fences(seed):
    assert NamingWorld(seed).run().state.boots


_NOBODY_WAITS = boots, "_has_ended", lambda *_: True


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("rule", "trouble", "breaches"),
    [
        ("first come", "none", [(gate, "check_boot", lambda *_: None)]),
        ("first come", "none", [_NOBODY_WAITS]),
        ("first come", "stopped", [(boots, "may_write_unheard", lambda *_: False)]),
        ("alternate", "cut off", [_NOBODY_WAITS, (NodeBoots, "other", lambda *_: None)]),
        ("withdrawal", "paused", [(NamingAgent, "withdraw", lambda _: None)]),
    ],
)
def test_a_breach_is_found(rule, trouble, breaches):
    with ExitStack() as patches:
        for breach in breaches:
            patches.enter_context(mock.patch.object(*breach))
        with pytest.raises(Broken, match=f"^{rule}:"):  # noqa: PT012
            for seed in range(20):
                ClonesWorld(seed, troubles=(trouble,)).run()


def test_a_reset_host_is_admitted_within_four_seconds():
    with ClonesWorld(0, servers=3).running() as world:
        host = world.hosts["h4"]
        host.power_off()
        host.power_on()
        world.pass_(4)
        assert world.state.attachments.host("h4").boot_id == host.boot_id
