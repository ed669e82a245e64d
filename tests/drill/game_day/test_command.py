"""`volstore drill game-day` runs its drills on one cluster, stops at the first failure, and writes one report."""

import json
import os
import re
from dataclasses import replace
from xml.etree import ElementTree

import pytest

from tests.drill.helpers import left_of
from tests.drill.results import HOSTILE, hostile
from volstore.cli import main
from volstore.drill.game_day import report, run
from volstore.drill.game_day.record import GameDay, Part
from volstore.drill.scenario import Objective, Scenario, Step
from volstore.drill.targets.target import FaultKind

pytestmark = pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine


@pytest.fixture
def game_day(tmp_path, monkeypatch, capsys):
    """Plays a game day of short drills, each given as its fault and its objective, as a user without root would."""
    monkeypatch.setattr("volstore.drill.targets.namespaces.missing", lambda: "network namespaces need root")

    def play(*drills):
        made = [
            Scenario(kind.value, "A test.", Objective(None, None, None, "a test", 0, most), (Step(kind, "s2", 0.2),))
            for kind, most in drills
        ]
        monkeypatch.setattr("volstore.cli.drill.scenarios", lambda: made)
        code = main(["drill", "game-day", "--json", "--report", str(tmp_path)])
        result = json.loads(capsys.readouterr().out)
        assert json.loads((tmp_path / "result.json").read_text()) == result
        assert left_of(os.getpid()) == []
        return code, result, [step["outcome"] for step in result["steps"]]

    return play


def test_a_newcomer_sees_a_whole_game_day_and_is_told_what_was_left_out(game_day, tmp_path):
    code, result, outcomes = game_day((FaultKind.RESTART, 60), (FaultKind.PARTITION, 60), (FaultKind.KILL, 60))
    assert (code, outcomes) == (0, ["passed", "passed", "not run", "passed", "passed", "passed"]), result
    assert result["verdict"][0].startswith("A throw-away cluster passed its game day")
    assert "partition wasn't possible here" in result["verdict"][0]
    assert result["verdict"][2].endswith("the 20 sample volumes of the throw-away cluster are unchanged.")
    assert not re.search("owner|the real registry", json.dumps(result["verdict"]) + json.dumps(result["steps"]))
    assert result["backup"]["volumes"] == 20
    assert json.loads((tmp_path / "3-kill/result.json").read_text())["cluster"] == result["cluster"]
    page = (tmp_path / "report.html").read_text()
    for fact in (result["cluster"]["cluster_id"], result["cluster"]["run_by"], result["cluster"]["servers"][2]["url"]):
        assert fact in page
    for explanation in ("with the limit in brackets", "One disk in the registry"):
        assert explanation in page
        assert explanation in (tmp_path / "report.md").read_text()


def test_the_first_failure_ends_the_game_day(game_day, tmp_path):
    code, result, outcomes = game_day((FaultKind.RESTART, 1e-6), (FaultKind.KILL, 60))
    assert (code, outcomes) == (1, ["passed", "failed", "not run", "not run", "passed"])
    assert 'failed its game day at the step "restart"' in result["verdict"][0]
    assert "no backup was restored" in result["verdict"][2]
    assert not (tmp_path / "2-kill").exists()


def test_every_drill_of_the_game_day_judges_the_application():
    assert [(one.name, one.objective.application_outage) for one in run.scenarios()] == [
        (name, 2) for name in run.DRILLS
    ]


@pytest.mark.parametrize(
    ("options", "said"), [(["--local", "2"], "needs 3 servers"), (["--minutes", "1"], "has fixed steps")]
)
def test_wrong_options_are_refused(options, said, capsys):
    assert main(["drill", "game-day", *options]) == 2
    assert said in capsys.readouterr().err


def test_a_real_cluster_gets_all_drills_or_none(tmp_path, capsys):
    servers = "".join(f'[[nodes]]\nname = "s{n}"\nurl = "http://127.0.0.1:{n}"\n' for n in (1, 2, 3))
    (tmp_path / "c.toml").write_text(f'{servers}[faults.restart]\ndo = "true"\n')
    assert main(["drill", "game-day", "--cluster", str(tmp_path / "c.toml"), "--yes-break-it"]) == 2
    assert "the file has no [faults.kill]" in capsys.readouterr().err


def test_nothing_from_outside_becomes_markup():
    result = hostile()
    part = Part(HOSTILE, HOSTILE, result.checks, result=result, folder="1-own")
    day = GameDay(HOSTILE, None, 1, 0.0, 1.0, [part, replace(part, checks=[], left_out=HOSTILE)])
    tags = {element.tag for element in ElementTree.fromstring(report.html(day).split("\n", 1)[1]).iter()}
    assert not tags & {"script", "b"}
    assert len(report.verdict(day)) == 3
