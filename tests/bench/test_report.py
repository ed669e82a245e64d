"""The benches write their tables into the manual's page."""

import re

import pytest

from tests.bench import report
from tests.bench.__main__ import PARTS
from tests.bench.report import Row

IN_MANUAL = [name for name, part in PARTS.items() if part.in_manual]


def test_each_table_of_the_manual_has_a_part_that_writes_it():
    assert set(re.findall(r"<!-- bench ([\w-]+) -->", report.PAGE.read_text())) == set(IN_MANUAL)


@pytest.mark.parametrize("part", IN_MANUAL)
def test_a_part_replaces_its_own_table_alone(part, tmp_path, monkeypatch):
    mark = f"<!-- bench {part} -->\n"
    before, _, after = report.PAGE.read_text().split(mark)
    copy = tmp_path / "performance.md"
    copy.write_text(report.PAGE.read_text())
    monkeypatch.setattr(report, "PAGE", copy)
    report.write(part, "new\n")
    assert copy.read_text().split(mark) == [before, "new\n\n", after]


def test_a_budget_is_that_of_the_ratio_if_there_is_a_peer_and_else_of_the_figure():
    rows = [Row("reads", 1500, "/s", 2000, most=0.5), Row("memory", 72.44, " MiB", most=300), Row("restart", 1.5, " s")]
    assert report.table(rows, "Nomad").splitlines() == [
        "| case | volstore | Nomad | ratio | budget |",
        "|---|---|---|---|---|",
        "| reads | 1,500/s | 2,000/s | 0.75 | ≤ 0.5, **missed** |",
        "| memory | 72.4 MiB |  |  | ≤ 300 MiB, met |",
        "| restart | 1.5 s |  |  |  |",
    ]


def test_the_table_for_the_manual_has_no_budgets():
    assert report.table([Row("reads", 1500, "/s", 2000, most=0.5)], "Nomad", budgets=False).splitlines() == [
        "| case | volstore | Nomad | ratio |",
        "|---|---|---|---|",
        "| reads | 1,500/s | 2,000/s | 0.75 |",
    ]
