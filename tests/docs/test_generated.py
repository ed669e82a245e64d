"""The generated pages say what the code does."""

import re

import pytest

from tests.docs.generate import DOCS, pages
from tests.registry.ui import answer_types
from volstore.hosts.node.settings import SETTINGS
from volstore.protocol import refusals


@pytest.mark.parametrize("name", [f"reference/{page}.md" for page in ("settings", "metrics", "problems", "errors")])
def test_the_page_is_current(name):
    assert (DOCS / name).read_text(encoding="utf-8") == pages()[name], "run `make docs`"


def test_the_consoles_types_are_those_of_the_api():
    assert answer_types.FILE.read_text(encoding="utf-8") == answer_types.declarations(), "run `make docs`"


def test_every_setting_of_the_node_agent_has_a_row():
    section = pages()["reference/settings.md"].partition("## Node agent")[2]
    assert sorted(re.findall(r"^\| `(\w+)`", section, re.MULTILINE)) == sorted(one.name for one in SETTINGS)


def test_every_code_of_a_refusal_has_a_row():
    codes = [code for name, code in vars(refusals).items() if name.isupper() and name[0] != "_"]
    codes.remove(refusals.REASON_HEADER)
    assert sorted(re.findall(r"^\| \d+ \| `(.+?)`", pages()["reference/errors.md"], re.MULTILINE)) == sorted(codes)


def test_every_metric_of_the_alerts_and_the_dashboard_has_a_row():
    texts = "".join(file.read_text(encoding="utf-8") for file in (DOCS.parent / "deploy/prometheus").glob("*.[jy]*"))
    used = {re.sub(r"_(bucket|count|sum)$", "", name) for name in re.findall(r"\bvolstore_\w+", texts)}
    assert used
    assert used <= set(re.findall(r"^\| `(\w+)`", pages()["reference/metrics.md"], re.MULTILINE))
