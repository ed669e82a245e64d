"""The warnings of `volstore service install` about a command line."""

from types import SimpleNamespace

import pytest

from volstore.run.clients import doubts_about


@pytest.mark.parametrize(
    ("command", "may_differ", "words"),
    [
        ("docker run --rm --name pg --env-file /etc/pg.env -e DB_PASSWORD_FILE=/pw -e TOKEN pg", False, ""),
        ("sh -c PASSWORD=$(cat</pw);mydb", True, ""),
        ("docker run --rm -e POSTGRES_PASSWORD=hunter2 pg", False, "can read POSTGRES_PASSWORD in"),
        ("docker run --name pg pg", False, ""),
        ("docker run --rm pg", True, "another folder or path"),
    ],
)
def test_a_doubtful_command_line_gets_a_warning(command, may_differ, words):
    doubts = list(doubts_about(SimpleNamespace(command=command.split(), may_differ=may_differ)))
    assert [words in doubt and "hunter2" not in doubt for doubt in doubts] == [True] * bool(words)
