"""Laws of the pure core, against the host, the driver and the registry of `unreliable.py`."""

from random import Random

from tests.hosts.node.reconcile.unreliable import (
    SEEDS,
    plugin_facts,
    run,
)
from volstore.hosts.node.reconcile.record import PluginFacts, Seen
from volstore.hosts.node.reconcile.steps import (
    UNSTAGE,
    Step,
    next_step,
)
from volstore.hosts.node.reconcile.transitions import rebuilt
from volstore.protocol.work import Attachment


def test_whatever_happens_all_is_as_wanted_in_the_end_and_nothing_forbidden_was_done() -> None:
    for seed in range(SEEDS):
        try:
            run(Random(seed), events=60)
        except AssertionError as error:
            raise AssertionError(f"seed {seed}: {error}") from error


def test_a_volume_that_was_leaving_is_unstaged_even_if_the_registry_forgets_it_first() -> None:
    record = rebuilt(Attachment(plugin_id="p", external_id="v", state="leaving", staged=True), Seen(), "boot")
    assert next_step(None, record, Seen(), plugin_facts(stages=True, up=True)) == Step(UNSTAGE)


def test_a_volume_leaves_a_host_whose_plugin_runs_without_its_storage() -> None:
    leaving = Attachment(plugin_id="p", external_id="v", state="leaving", staged=True)
    record, down = rebuilt(leaving, Seen(), "boot"), plugin_facts(stages=True, up=False)
    assert next_step(leaving, record, Seen(), down) != Step(UNSTAGE)
    assert next_step(leaving, record, Seen(), PluginFacts("down", stages=True, lacks_storage=True)) == Step(UNSTAGE)
