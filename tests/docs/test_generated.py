"""The pages of settings and metrics say what the code does."""

from __future__ import annotations

import re

import pytest

from tests.docs.generate import DOCS, pages
from tests.ui import answer_types
from volstore.node.settings import SETTINGS


@pytest.mark.parametrize("name", ["reference/settings.md", "guides/monitoring.md", "reference/metrics.md"])
def test_the_page_is_current(name):
    assert (DOCS / name).read_text(encoding="utf-8") == pages()[name], "run `make docs`"


def test_the_consoles_types_are_those_of_the_api():
    assert answer_types.FILE.read_text(encoding="utf-8") == answer_types.declarations(), "run `make docs`"


def test_every_setting_of_the_node_agent_has_a_row():
    section = pages()["reference/settings.md"].partition("## Node agent")[2]
    assert sorted(re.findall(r"^\| `(\w+)`", section, re.MULTILINE)) == sorted(one.name for one in SETTINGS)


def test_every_metric_of_the_alerts_and_the_dashboard_has_a_row():
    texts = "".join(file.read_text(encoding="utf-8") for file in (DOCS.parent / "deploy/prometheus").glob("*.[jy]*"))
    used = {re.sub(r"_(bucket|count|sum)$", "", name) for name in re.findall(r"\bvolstore_\w+", texts)}
    assert used
    assert used <= set(re.findall(r"^\| `(\w+)`", pages()["reference/metrics.md"], re.MULTILINE))
