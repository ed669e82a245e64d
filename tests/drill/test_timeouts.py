"""A drill's objectives follow the time-outs of its cluster."""

from dataclasses import replace

import pytest

from volstore.drill.scenario import ScenarioError, find, read, shipped
from volstore.drill.timeouts import fitted, throw_away_settings

OWN = 'about = "Mine."\n[[steps]]\nfault = "pause"\ntarget = "leader"\nlasts = "2s"\n[objective]\nwhy = "a test"\n'


def test_the_report_names_the_time_out_that_the_objectives_follow():
    scenario = fitted(find("leader-pause"), 2.0)
    assert (scenario.objective.write_outage, scenario.objective.read_outage) == (4, 4)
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


@pytest.mark.parametrize(
    ("lines", "settings", "warns"),
    [
        ('write_outage = "1.2s"', {"raft_multiplier": "1"}, True),
        ('write_outage = "1.2s"\n[settings]\nraft_multiplier = 2', {"raft_multiplier": "2"}, False),
        ('write_outage = "1.2s"\nelection_timeouts = 2', {}, False),
        ("failed_requests = 0\nelection_timeouts = 0", {}, False),
    ],
)
def test_a_scenario_for_an_earlier_release_keeps_the_time_outs_that_it_was_written_for(lines, settings, warns):
    warnings = []
    assert throw_away_settings(read("own", "own.toml", OWN + lines), warnings.append) == settings
    assert bool(warnings) == warns


def test_every_shipped_scenario_has_the_installed_time_outs():
    for name in shipped():
        assert "raft_multiplier" not in throw_away_settings(find(name), pytest.fail)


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
