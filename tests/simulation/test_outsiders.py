"""The simulator finds each way in which a stranger's word, or an old view, could be believed: made to happen here."""

from collections.abc import Callable, Mapping
from typing import Any

import pytest

from cluster.member.peers import OTHER_DISK, OutsidePeers, Peers
from cluster.net import outsiders
from tests.simulation.run import Plan, draw_plan, run

STRANGERS = {"stranger": 10.0, "kill": 2.0, "partition": 3.0}
REPLACEMENTS = {"replace": 12.0, "kill": 2.0, "transfer": 1.0}
SEEDS = range(6000, 6030)
FIRST_OF_REPLACEMENTS = 7
"""Where among the seeds to begin: this one shows the mistakes soonest at present."""

Break = Callable[[pytest.MonkeyPatch], None]


def plan(seed: int, kinds: Mapping[str, float], nodes: int) -> Plan:
    changes = {"nodes": nodes, "registry": False, "think": 0.05, "snapshot_entries": 2000, "message_bytes": 300}
    return draw_plan(seed, kinds=lambda _random: dict(kinds), changes=changes)


def _takes_whoever_claims_to_know_more(patch: pytest.MonkeyPatch) -> None:
    patch.setattr(outsiders.Vouched, "covers", lambda *_: True)


def _listens_to_all(patch: pytest.MonkeyPatch) -> None:
    _takes_whoever_claims_to_know_more(patch)
    patch.setattr(Peers, "listens", lambda *_: True)


def _believes_any_removal(patch: pytest.MonkeyPatch) -> None:
    _listens_to_all(patch)
    patch.setattr(Peers, "believes_removal", lambda *_: True)


def _lets_anybody_in(patch: pytest.MonkeyPatch) -> None:
    _takes_whoever_claims_to_know_more(patch)
    patch.setattr(OutsidePeers, "_has_no_leader", lambda _peers: True)
    patch.setattr(Peers, "leader_changed", lambda _peers: None)


def _refuses_by_its_old_view(patch: pytest.MonkeyPatch) -> None:
    """As commit a31797f did: refuse a peer that the log names with another disk, even if its configuration is later."""
    admit = OutsidePeers.admit

    def told(peers: OutsidePeers, name: str, *rest: Any) -> str | None:
        if peers._host.engine.configuration.member(name) is not None:
            return f"{name!r} {OTHER_DISK} (was it wiped?)"
        return admit(peers, name, *rest)

    patch.setattr(OutsidePeers, "admit", told)


def _believes_any_refusal(patch: pytest.MonkeyPatch) -> None:
    _refuses_by_its_old_view(patch)
    patch.setattr(outsiders, "refusal_counts", lambda *_, **__: True)


def _cuts_its_leader_by_its_old_view(patch: pytest.MonkeyPatch) -> None:
    judge = Peers._recheck_outsiders

    def forgets(peers: Peers, configuration: Any) -> None:
        judge(peers, configuration)
        peers.outside.admitted.clear()

    patch.setattr(Peers, "_recheck_outsiders", forgets)
    _believes_any_refusal(patch)


@pytest.mark.nightly
@pytest.mark.parametrize(
    ("broken", "kinds", "nodes", "invariants"),
    [
        (_listens_to_all, STRANGERS, 3, ("a stranger's word", "a wiped disk is another")),
        (
            _believes_any_removal,
            STRANGERS,
            3,
            ("a stranger's word", "a wiped disk is another", "no member ends for a word"),
        ),
        (_lets_anybody_in, STRANGERS, 3, ("nobody from outside", "a stranger's word", "a wiped disk is another")),
        (_takes_whoever_claims_to_know_more, STRANGERS, 3, ("a stranger's word", "a wiped disk is another")),
        (_believes_any_refusal, REPLACEMENTS, 5, ("no member ends for a refusal",)),
        (_cuts_its_leader_by_its_old_view, REPLACEMENTS, 5, ("no member ends for a refusal",)),
    ],
)
def test_each_mistake_is_found_by_seeds_that_pass_without_it(
    broken: Break, kinds: Mapping[str, float], nodes: int, invariants: tuple[str, ...]
) -> None:
    first = FIRST_OF_REPLACEMENTS if kinds is REPLACEMENTS else 0
    for seed in (*SEEDS[first:], *SEEDS[:first]):
        drawn = plan(seed, kinds, nodes)
        with pytest.MonkeyPatch.context() as patch:
            broken(patch)
            shown = run(drawn)
        found = shown.violation
        if found is not None:
            assert found[0] in invariants, f"seed {seed}: {found}"
            assert run(drawn.shortened(shown.seconds)).violation is None, f"seed {seed}"
            return
    pytest.fail(f"none of {SEEDS} shows it")


@pytest.mark.parametrize(
    ("first", "kinds", "nodes"),
    [(0, STRANGERS, 3), (FIRST_OF_REPLACEMENTS, REPLACEMENTS, 5)],
    ids=["strangers", "replacements"],
)
def test_neither_a_stranger_nor_an_old_view_is_believed(first: int, kinds: Mapping[str, float], nodes: int) -> None:
    assert run(plan(SEEDS[first], kinds, nodes)).violation is None
