"""No two clusters acknowledge writes once they have heard of each other, and each planted mistake shows."""

from collections import Counter

import pytest

from cluster.member.succession import Succession
from tests.simulation.run import run
from tests.simulation.sites import draw_sites


def test_takeovers_switches_and_returns_keep_the_laws():
    seen = Counter()
    for seed in range(1, 13):
        result = run(draw_sites(seed))
        assert result.violation is None, f"seed {seed}"
        seen.update(result.counts)
    steps = ["a switch", "a takeover", "an override", "a choice between rivals", "stopped_by_another_cluster"]
    assert [step for step in steps if not seen[step]] == []


def never_stop(patch):
    patch.setattr(Succession, "_stop", lambda self, other: None)


def serve_before_asking(patch):
    def start(self):
        self._asking = False

    patch.setattr(Succession, "start", start)


def ignore_rivals(patch):
    patch.setattr(Succession, "_met", lambda self, rival: None)


@pytest.mark.nightly
@pytest.mark.parametrize("mistake", [never_stop, serve_before_asking, ignore_rivals], ids=lambda one: one.__name__)
def test_a_planted_mistake_lets_two_clusters_serve(mistake):
    found = next(filter(None, (run(draw_sites(seed, mistake)).violation for seed in range(1, 200))), None)
    assert found is not None
    assert found[0] in ("retired is retired", "one cluster")
