"""A new kind of problem takes a declaration and a check, as the recipe shows them, and then shows everywhere."""

import json
import re
from collections.abc import Iterator
from pathlib import Path
from unittest.mock import patch

import pytest

from tests.docs.generate import pages
from tests.problems import seen
from tests.registry.core.attachments.helpers import fleet
from volstore.cli.volumes import overview
from volstore.registry.api.health import metrics
from volstore.registry.core.state import State
from volstore.registry.health import census, checks, problem

GUIDE = Path(__file__).parents[3] / "docs/contributing/recipes.md"


@pytest.fixture(params=[problem.PROBLEM, problem.NOTICE])
def weight(request, monkeypatch):
    """Follows the recipe, with each of the weights."""
    recipe = re.search(r"## Add a kind of problem.*?```python\n(.*?)```", GUIDE.read_text(), re.DOTALL)[1]
    names = {
        **vars(problem),
        "PROBLEM": request.param,
        "Iterator": Iterator,
        "State": State,
        "Sorting": census.Sorting,
    }
    monkeypatch.setattr(census, "SORTINGS", list(census.SORTINGS))
    with patch.dict(problem.KINDS):
        exec(recipe, names)
        check = checks.Check(lambda seen: names["of_tiny_volumes"](seen.state))
        monkeypatch.setattr(checks, "CHECKS", [*checks.CHECKS, check])
        yield request.param


async def test_a_new_kind_shows_in_every_view(weight, registries, cli, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    registry.fsm.restore(list(fleet().fsm.capture().chunks()))
    is_problem = weight == problem.PROBLEM

    health = json.loads((await cli("operator", "health", "--json")).stdout)
    entry = health["Causes" if is_problem else "Notices"][-1]
    assert (entry["ID"], entry["Weight"]) == ("volume-tiny/default/v", weight)
    assert entry["Cure"] == "Run `volstore volume expand --size SIZE -- v`."
    assert (bool(health["Details"]), health["Warnings"]) == (is_problem, [])

    for on_terminal in (lambda: True, lambda: False):
        monkeypatch.setattr(overview, "on_terminal", on_terminal)
        for command in ("operator health", "status", "volume status v"):
            shown = await cli(*command.split())
            names_only_the_kind = command == "operator health" and not is_problem and not on_terminal()
            for words in ["volume-tiny"] if names_only_the_kind else ["volume v is tiny", entry["Cure"]]:
                assert words in shown.stdout + shown.stderr, command
            assert shown.code == int(is_problem and command == "operator health"), command

    gauge = next(family for family in metrics.families(seen(registry.state)) if family.name == "volstore_problems")
    assert ({"kind": "volume-tiny", "weight": weight}, 1) in [(one.labels, one.value) for one in gauge.samples]
    assert "`volume-tiny`: A volume is too small." in pages()["reference/problems.md"]
