"""The page of a drill's files names what the code reads and writes. tests/drill/test_guide.py reads its examples."""

import re
import tomllib
from collections import defaultdict

from tests.docs.tables import names, rows, section
from tests.drill.recorded import recorded
from tests.drill.results import unproven
from volstore.drill import scenario
from volstore.drill.game_day import report
from volstore.drill.game_day.record import GameDay, Part, Restored
from volstore.drill.hosts.rehearsal import HostResult
from volstore.drill.record import Verdict
from volstore.drill.replicated import ReplicatedResult
from volstore.drill.report import summary
from volstore.drill.targets import existing
from volstore.drill.targets.target import Fault, FaultKind

PAGE = "reference/drill-files.md"
_PARTS = (existing._Server, existing._Commands, existing._Proxy, existing._Backups)


def first_column(title):
    return [name for first, *_ in rows(PAGE, title) for name in names(first)]


def example(title):
    return section(PAGE, title).partition("```toml\n")[2].partition("```")[0]


def test_the_keys_and_placeholders_of_the_clusters_file():
    placeholders = existing._values({"s1": existing._Server("s1", "")}, Fault(FaultKind.KILL, ("s1",)), "s1")
    accepted = [*existing._File.__struct_fields__, *(f"{{{name}}}" for name in placeholders)]
    assert sorted(first_column("The cluster's file")) == sorted(accepted)
    text = section(PAGE, "The cluster's file")
    for key in (key for part in _PARTS for key in part.__struct_fields__):
        assert re.search(rf"\b{key} = |\[nodes\.{key}\.", text), key
    assert f'`"{existing._File([]).command_timeout}"`' in text


def test_the_examples_have_every_key_of_a_scenario(monkeypatch):
    accepted, shown = defaultdict(set), defaultdict(set)

    def known(table, *keys):
        where = re.sub(r"\[\d+\]", "", table.where)
        if where != "settings.":  # The page of settings lists these keys.
            accepted[where].update(keys)
            shown[where].update(table.content)

    monkeypatch.setattr(scenario._Table, "known", known)
    scenario.read("example", PAGE, example("Writing a scenario") + example("Random faults"))
    assert "gauntlet." in accepted
    assert shown == accepted


def test_the_example_shows_the_defaults():
    text = example("Writing a scenario") + example("Random faults")
    said = dict(re.findall(r"^(\w+) = .*# .*default (\d+)", text, re.MULTILINE))
    least = scenario.read("least", PAGE, 'about = "a"\n[gauntlet]\nfaults = ["kill"]\nshortest = "1s"\nlongest = "1s"')
    assert said == {
        "nodes": str(least.nodes),
        "filling": str(least.load.filling),
        "minutes": str(least.gauntlet.minutes),
    }
    load = tomllib.loads(text)["load"]
    del load["filling"]
    assert scenario._load(scenario._Table(PAGE, "load.", load)) == least.load


def test_the_keys_and_targets_of_each_fault():
    said = {fault: keys for faults, keys in rows(PAGE, "Writing a scenario") for fault in faults.split(", ")}
    for kind in FaultKind:
        assert ("needs no `lasts`" in said[kind]) == kind.momentary, kind
        needed, _, optional = said[kind].replace("needs no `lasts`", "").partition("optionally")
        assert names(needed) == list(scenario._NEEDS.get(kind, ())), kind
        assert names(optional) == list(scenario._MAY.get(kind, ())), kind
    text = " ".join(section(PAGE, "Writing a scenario").split())
    assert f"# {', '.join(scenario.CHOICES)}, or a name" in text
    several = text.partition("several servers at once are ")[2].partition(".")[0]
    assert re.split(", | and ", several) == list(scenario._OF_SEVERAL)


def test_the_fields_of_the_result():
    made = summary(unproven(recorded()))
    assert sorted(first_column("For programs")) == sorted(made)
    # The words in brackets are a field's values.
    said = {names(first)[0]: set(names(re.sub(r"\(.*?\)", "", rest))) for first, rest in rows(PAGE, "For programs")}
    for name in ("checks", "faults", "outages", "events"):
        assert said[name] == set(made[name][0]), name
    assert said["longest_outage"] == set(made["longest_outage"])
    assert said["requests"] == {*made["requests"], *made["requests"]["all"]}
    assert f"`verdict` ({', '.join(f'`{verdict}`' for verdict in Verdict)})" in section(PAGE, "For programs")


def test_the_fields_of_the_result_of_a_game_day():
    made = report.summary(
        GameDay("", None, 0, 0.0, 0.0, [Part("", "")], restored=Restored("", "2027-01-01T00:00Z", 1, 1, 1.0))
    )
    said = {
        name: set(names(re.sub(r"\(.*?\)", "", rest)))
        for first, rest in rows(PAGE, "The result of a game day")
        for name in names(first)
    }
    assert set(said) == set(made)
    assert (said["steps"], said["backup"]) == (set(made["steps"][0]), set(made["backup"]))


def test_the_fields_of_the_results_of_hosts():
    said = {name: also for first, _, also in rows(PAGE, "The results of drills of hosts") for name in names(first)}
    added = ("scenario", "passed")  # The command adds these to each result.
    assert set(said) == {*added, *HostResult._fields}
    assert {name for name in said if said[name] == "yes"} == {*added, *ReplicatedResult._fields}
