"""Reads on every member are current while leaders and members change, and each planted mistake shows a stale read."""

from collections import Counter

import pytest

from tests.simulation import read_mistakes
from tests.simulation.reads import draw_reads
from tests.simulation.run import run

FIRST_SEEDS = {
    read_mistakes.ignore_the_term: 1,
    read_mistakes.count_any_member: 52,
    read_mistakes.take_two_for_a_majority: 18,
    read_mistakes.answer_before_the_first_commit: 7,
}
"""The seed that finds each mistake at present. Later seeds are tried too, because changes to `cluster` alter runs."""


def test_reads_are_current_in_clusters_of_every_size_and_across_changes_of_members():
    seen = Counter()
    for seed in sorted({*range(1, 7), *FIRST_SEEDS.values()}):
        result = run(draw_reads(seed))
        assert result.violation is None, f"seed {seed}"
        seen.update(result.counts)
    kinds = ["by a leader", "by a follower", "by a learner", "across a change of members"]
    kinds += [f"among {voters} voters" for voters in range(1, 6)]
    assert [kind for kind in kinds if not seen[f"read {kind}"]] == []


@pytest.mark.nightly
@pytest.mark.parametrize("mistake", FIRST_SEEDS, ids=lambda mistake: mistake.__name__)
def test_a_planted_mistake_shows_a_stale_read(mistake):
    seeds = range(FIRST_SEEDS[mistake], FIRST_SEEDS[mistake] + 200)
    found = next(filter(None, (run(draw_reads(seed, mistake)).violation for seed in seeds)), None)
    assert found is not None
    assert found[0] == "reads are current"
