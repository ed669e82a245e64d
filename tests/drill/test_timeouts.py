"""A drill's objectives follow the time-outs of its cluster."""

from dataclasses import replace

import pytest

from volstore.cli.drill import _target
from volstore.drill.scenario import ScenarioError, find, read, shipped
from volstore.drill.timeouts import fitted

OWN = 'about = "Mine."\n[[steps]]\nfault = "pause"\ntarget = "leader"\nlasts = "2s"\n[objective]\nwhy = "a test"\n'


def test_the_report_names_the_time_out_that_the_objectives_follow():
    scenario = fitted(find("leader-pause"), 2.0)
    assert (scenario.objective.write_outage, scenario.objective.read_outage) == (4, 4)
    assert scenario.objective.application_outage == 4
    assert "election time-out is 2 s (election_timeout_max)" in scenario.about


@pytest.mark.parametrize("name", ["leader-kill", "leader-pause", "leader-partition", "one-way-partition", "disk-full"])
@pytest.mark.parametrize("seconds", [0.2, 0.6, 3, 20])
def test_a_cluster_cannot_pass_by_waiting_for_its_old_leader(name, seconds):
    scenario = fitted(find(name), seconds)
    shortest = min(step.lasts for step in scenario.steps if step.target == "leader")
    assert find(name).objective.write_outage <= scenario.objective.write_outage < min(shortest, scenario.load.timeout)


def test_objectives_without_the_key_stay_as_written():
    for scenario in (find("rolling-restart"), read("own", "own.toml", f'{OWN}write_outage = "1s"')):
        made = fitted(scenario, 3)
        assert replace(made, about=scenario.about) == scenario
        assert made.about.endswith("the objectives don't depend on it.")


def test_a_scenario_without_the_key_gets_the_installed_time_outs(tmp_path):
    scenario = read("own", "own.toml", f'{OWN}write_outage = "1.2s"')
    assert _target(scenario, None, tmp_path)._settings == {}


def test_every_shipped_scenario_has_the_installed_time_outs_and_judges_the_application():
    for scenario in map(find, shipped()):
        assert "raft_multiplier" not in scenario.settings
        assert scenario.objective.application_outage is not None


def test_an_outage_that_is_not_judged_stays_so():
    scenario = read("own", "own.toml", f'{OWN}write_outage = "1s"\nelection_timeouts = 2')
    objective = fitted(scenario, 3).objective
    assert (objective.write_outage, objective.read_outage) == (6, None)


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ("election_timeouts = 2", "give one of them too"),
        ('write_outage = "1s"\nelection_timeouts = "2s"', "expected a whole number"),
    ],
)
def test_a_wrong_number_of_time_outs_is_refused(lines, error):
    with pytest.raises(ScenarioError, match=f"objective.election_timeouts: .*{error}"):
        read("own", "own.toml", OWN + lines)
