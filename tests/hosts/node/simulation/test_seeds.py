"""Drawn runs keep every rule, and each of volstore's own rules is missed when it is switched off."""

import pytest

from tests.hosts.node.simulation.mistakes import MISTAKES, made
from tests.hosts.node.simulation.world import World
from tests.parts import nightly
from volstore.registry.core.store.levels import LEVEL

FAULTY_SECONDS = 1200.0
FOUND_AT = 6
"""The level at which the named seeds were found. At another one, a seed tells another story."""
FOUND = {
    1000: "an agent that was killed made its call again, and its first one was carried out after the detach",
    101: "the answer to a detach came twice and confirmed itself",
    50188: "a call's record was thought to be on disk, and wasn't after a reboot",
    50225: "a target that a reboot had emptied waited for ever for a word of the registry",
}
FOUND_WITH_RESTORES = {
    12: "an old claim had moved since",
    15: "a volume was detached from a node that had it again",
    30033: "a controller's call met one that the backup knew nothing of",
    40029: "a volume was staged late, and no mount showed it",
    40289: "the backup knew nothing of a fence",
    70047: "a fence in the backup had ended since",
}


@pytest.mark.parametrize("seed", [0, 1, 2, *nightly(range(3, 8)), *FOUND])
def test_whatever_happens_one_disk_is_on_one_host_and_in_the_end_all_is_as_it_is_wanted(seed: int) -> None:
    assert World(seed, level=FOUND_AT if seed in FOUND else LEVEL).run(FAULTY_SECONDS) == ""


@pytest.mark.parametrize("seed", [1, 2, *FOUND_WITH_RESTORES])
def test_a_registry_that_goes_back_to_a_backup_gives_no_disk_to_two_hosts(seed: int) -> None:
    level = FOUND_AT if seed in FOUND_WITH_RESTORES else LEVEL
    assert World(seed, restores=True, level=level).run(FAULTY_SECONDS) == ""


@pytest.mark.parametrize("seed", [8, 9, 10])
def test_the_rules_hold_with_several_calls_at_once(seed: int) -> None:
    assert World(seed, calls=3, restores=seed == 10).run(FAULTY_SECONDS) == ""


def test_an_agent_that_lost_its_records_gives_no_disk_away() -> None:
    assert World(701, forgets=True, level=FOUND_AT).run(FAULTY_SECONDS) == ""


@pytest.mark.parametrize("rule", MISTAKES)
def test_a_mistake_still_fits_the_source(rule: str) -> None:
    """A change of the line that a mistake replaces should fail at once, and not only in `make nightly`."""
    mistake = MISTAKES[rule]
    right = mistake.where.__code__
    with made(mistake):
        assert mistake.where.__code__ is not right


@pytest.mark.nightly
@pytest.mark.parametrize("rule", MISTAKES)
def test_a_missing_rule_is_noticed(rule: str) -> None:
    mistake = MISTAKES[rule]
    with made(mistake):
        broken = World(mistake.seed, level=mistake.level).run(mistake.seconds)
    assert broken
    assert broken.startswith(mistake.found)


@pytest.mark.parametrize("seed", [136, 138])
def test_a_host_without_records_cleans_up_by_itself(seed: int) -> None:
    assert World(seed, forgets=True, level=7).run(FAULTY_SECONDS) == ""


@pytest.mark.parametrize("seed", [1, 2])
def test_a_registry_that_is_recovered_from_an_outdated_disk_gives_no_disk_to_two_hosts(seed: int) -> None:
    assert World(seed, loses=True).run(FAULTY_SECONDS) == ""


def test_a_mount_that_both_agent_and_registry_have_forgotten_keeps_its_disk() -> None:
    assert World(160107, loses=True, forgets=True).run(FAULTY_SECONDS) == ""


@pytest.mark.parametrize(("seed", "loses"), [(303, False), (160077, True)])
def test_a_stage_that_was_never_reported_is_undone_after_its_record_was_lost(seed: int, loses: bool) -> None:
    assert World(seed, loses=loses, forgets=True).run(FAULTY_SECONDS) == ""


def test_a_mount_that_comes_after_its_record_and_its_claim_are_gone_is_listed_for_the_operator() -> None:
    told: list[str] = []
    assert World(155027, forgets=True, show=told.append).run(FAULTY_SECONDS) == ""
    assert any(line.endswith("is unmounted by hand") for line in told)
