"""`volstore service install` meets a unit in each phase of systemd's restarts. tests/real_hosts has a real systemd."""

import contextlib
from types import SimpleNamespace

import pytest

from volstore.cli.attachments import units
from volstore.setup import run_unit

STARTS = ("activating", "start", "")
JOINS = ("active", "running", "standby: db")
IS_UNANSWERED = ("active", "running", "standby: no server has answered yet")
WAITS = ("active", "running", "standby: db is on node a")
HAS_ENDED = ("activating", "auto-restart", "standby: db")
RELOADS = ("reloading", "reload", "running: db is at /srv/db")


class Unit(run_unit.RunUnit):
    """Has the right command line, and goes through one phase at each look. A restart begins the phases `restarted`."""

    def __init__(self, phases, restarted):
        super().__init__("default", "db")
        self.phases, self.restarted, self.restarts = iter(phases), restarted, 0

    def enable(self, text):
        pass

    def runs(self, command, directory):
        return True

    def main_pid(self):
        return 1

    def restart(self):
        self.phases, self.restarts = iter(self.restarted), self.restarts + 1

    def shown(self, *properties):
        return dict(zip(("ActiveState", "SubState", "StatusText"), next(self.phases), strict=True))


@pytest.mark.parametrize(
    ("phases", "restarted", "code", "words"),
    [
        pytest.param([STARTS], [JOINS, WAITS], 0, "is on node a", id="systemd has just started it again"),
        pytest.param([JOINS, HAS_ENDED], [WAITS], 0, "is on node a", id="it was refused before the cure"),
        pytest.param([STARTS], [JOINS, HAS_ENDED], 1, "has ended", id="it is still refused"),
        pytest.param([IS_UNANSWERED, HAS_ENDED], [IS_UNANSWERED, HAS_ENDED], 1, "has ended", id="a late refusal"),
        pytest.param([JOINS, WAITS], [], 0, "is on node a", id="it waits"),
        pytest.param([RELOADS], [], 0, "running: db", id="it reloads"),
    ],
)
async def test_only_the_end_of_a_run_that_install_has_started_is_a_failure(
    cli, monkeypatch, phases, restarted, code, words
):
    unit = Unit(phases, restarted)
    monkeypatch.chdir("/")
    monkeypatch.setattr(units, "_unit_of", lambda *_: contextlib.nullcontext(unit))
    monkeypatch.setattr(units, "answer", lambda *_: [])
    monkeypatch.setattr(units, "time", SimpleNamespace(sleep=lambda _: None, monotonic=lambda: 0))
    monkeypatch.setattr(units, "program_for_units", lambda: "/usr/bin/volstore")
    monkeypatch.setattr(run_unit, "output_of", lambda *_: "")
    done = await cli("service", "install", "db", "/srv/db", "--", "true")
    assert (done.code, unit.restarts) == (code, 1 if restarted else 0)
    assert words in done.stdout + done.stderr
