"""The guide to drills is correct: its tables of faults, its examples, and the fields of the summary."""

import re
from datetime import UTC, datetime
from pathlib import Path

from tests.drill.recorded import recorded
from tests.registry.http.cluster_admin import ONE_NODE
from volstore.drill.report import summary
from volstore.drill.scenario import read
from volstore.drill.targets import existing
from volstore.drill.targets.target import FaultKind
from volstore.metrics import Figures, families
from volstore.registry.core.state import State
from volstore.registry.http.server.request_metrics import RequestFigures
from volstore.tls.certificates import create_authority

DOCS = Path(__file__).parents[2] / "docs"
GUIDE = "".join((DOCS / page).read_text(encoding="utf-8") for page in ("setups/drills.md", "reference/drill-files.md"))


def section(title: str) -> str:
    return GUIDE.split(f"\n## {title}\n", 1)[1].split("\n## ", 1)[0]


def rows(title: str) -> list[list[str]]:
    lines = [line for line in section(title).splitlines() if line.startswith("| ")]
    return [[cell.strip() for cell in line.strip("|").split("|")] for line in lines[1:]]


def example(title: str) -> str:
    """The section's block of TOML."""
    (block,) = re.findall(r"^```toml\n(.*?)^```$", section(title), re.MULTILINE | re.DOTALL)
    return block


def test_the_example_of_a_scenario_is_one() -> None:
    scenario = read("example", "drill-files.md", example("Writing a scenario"))
    assert scenario.faults() == {FaultKind.PAUSE, FaultKind.KILL}
    assert [step.heals for step in scenario.steps] == [False, False, False, False, True]


def test_the_example_of_a_cluster_is_one(tmp_path: Path) -> None:
    create_authority(tmp_path, now=datetime.now(UTC))
    (tmp_path / "drill.token").write_text("c07ba3b6-2a4f-4b43-9b9f-1c3a5d8c0d5e\n")
    file = tmp_path / "cluster.toml"
    file.write_text(example("The cluster's file"))
    made = existing.read_cluster_file(file, {})
    assert [node.name for node in made.nodes] == ["s1", "s2", "s3"]


def test_every_fault_is_in_the_tables() -> None:
    for title in ("What runs where", "Writing a scenario"):
        named = {word for first, *_ in rows(title) for word in first.split(", ")}
        assert named == set(FaultKind), title


def test_every_field_of_the_summary_is_explained() -> None:
    explained = set(re.findall(r"`(\w+)`", section("For programs")))
    made = summary(recorded())
    fields = set(made) | set(made["requests"]) | set(made["longest_outage"]) | set(made["requests"]["all"])
    for part in ("checks", "outages", "events"):
        fields |= set(made[part][0])
    assert fields <= explained
    assert made["schema"] in section("For programs")


def test_the_metrics_that_it_sends_one_to_are_there() -> None:
    known = {family.name for family in families(ONE_NODE.status(), State(), 0, Figures(RequestFigures()))}
    named = set(re.findall(r"`(volstore_\w+)`", GUIDE))
    assert named <= known
    assert named
