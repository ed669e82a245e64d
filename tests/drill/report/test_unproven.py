"""Every form of the report says that a fault is unproven."""

from tests.drill.recorded import recorded
from tests.drill.results import unproven
from volstore.cli.drill import _tell
from volstore.drill.report import html, markdown, summary


def test_an_unproven_fault_is_told_of_beside_the_verdict(capsys, tmp_path):
    result = unproven(recorded())
    _tell(result.scenario, result.checks, result.passed, tmp_path)
    for text in (html(result), markdown(result), capsys.readouterr().out):
        assert "a fault is unproven" in text
        assert "pause of s2 is unproven: the pause of s2 was too short to be seen" in text
    made = summary(result)
    assert (made["passed"], made["checks"][-1]["unproven"], made["faults"][0]["verdict"]) == (True, True, "unproven")
    assert "is unproven" not in html(recorded()) + markdown(recorded())
