"""The heavy tests that `.ci/run` always runs were measured, and fit into CI's time."""

from tests import heavy
from tests.checkout import ROOT

BUDGET = 1200
"""Recorded seconds. The other stages and a slower processor need the rest of CI's 45 minutes."""
LISTED = [line for line in (ROOT / ".ci/tests").read_text().splitlines() if line and not line.startswith("#")]


def test_each_line_names_measured_tests_that_no_other_line_has():
    recorded = [file for file in heavy.seconds(ROOT) if (ROOT / file).is_file()]
    assert [line for line in LISTED if not any(file.startswith(line) for file in recorded)] == [], "run `make measure`"
    assert [line for line in LISTED if sum(map(line.startswith, LISTED)) > 1] == []


def test_the_list_fits_into_its_budget():
    listed = [seconds for file, seconds in heavy.seconds(ROOT).items() if file.startswith(tuple(LISTED))]
    assert sum(listed) <= BUDGET, "take the least useful files out of .ci/tests"


def test_each_stage_has_a_file_because_a_stage_without_one_would_run_all_its_tests():
    assert {"real_hosts", "machines", "releases"} <= {file.split("/")[1] for file in LISTED}
