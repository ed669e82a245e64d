"""The benches write their tables into the manual's page."""

from __future__ import annotations

from pathlib import Path

import pytest

from tests.bench import report


@pytest.mark.parametrize("command", ["make bench ARGS=--write", "python -m tests.bench.fleet --write"])
def test_a_bench_replaces_its_own_table_alone(command: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    mark = f"<!-- written by {command} -->\n"
    before, _, after = report.PAGE.read_text().split(mark)
    copy = tmp_path / "performance.md"
    copy.write_text(report.PAGE.read_text())
    monkeypatch.setattr(report, "PAGE", copy)
    report.publish({"commit": "abc"}, [report.Row("refusals", {"failed": 1})], command, write=True)
    written = copy.read_text().split(mark)
    assert (written[0], written[2]) == (before, after)
    assert written[1].startswith("commit abc\n")
    assert written[1].endswith("| ≤ 0 failed | **missed** |\n\n")
