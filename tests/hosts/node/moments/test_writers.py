"""A pause ends before an engine or systemd would kill a writer for standing still."""

import json
import math
from pathlib import Path

import pytest

from volstore.hosts.node.holds import hold_starters
from volstore.hosts.node.moments.writers import Writers
from volstore.linux.engines.containers import PODMAN, Container

CHECK = {"Test": ["CMD", "true"], "Interval": 10 * 10**9, "Retries": 4}


def answering(monkeypatch, text):
    async def output(*_, **__):
        return text

    monkeypatch.setattr(hold_starters, "_output", output)


@pytest.mark.parametrize(
    ("config", "failures", "seconds"),
    [
        ({"Healthcheck": CHECK}, 0, math.inf),
        ({"Healthcheck": None, "Labels": {"autoheal": "true"}}, 0, math.inf),
        ({"Healthcheck": {"Test": ["NONE"]}, "Labels": {"autoheal": "true"}}, 0, math.inf),
        ({"Healthcheck": CHECK, "HealthcheckOnFailureAction": "restart"}, 0, 25),
        ({"Healthcheck": CHECK, "Labels": {"com.docker.swarm.task.id": "1"}}, 2, 5),
        ({"Healthcheck": CHECK, "Labels": {"autoheal": "true"}}, 3, 0),
        ({"Healthcheck": {"Test": ["CMD", "true"]}, "Labels": {"autoheal": "true"}}, 0, 45),
    ],
)
async def test_only_a_health_check_that_is_acted_on_limits_the_pause(monkeypatch, config, failures, seconds):
    answering(monkeypatch, json.dumps([config, {"Health": {"FailingStreak": failures}}]))
    assert await hold_starters.health_limit(Container(PODMAN, "0" * 64)) == seconds


@pytest.mark.parametrize(
    ("shown", "seconds"), [("0", math.inf), ("infinity", math.inf), ("1min 30s", 90), ("500ms", 0.5)]
)
async def test_a_watchdog_is_read_and_a_service_that_starts_is_left_out(monkeypatch, shown, seconds):
    unit = f"Id={{}}\nSubState={{}}\nMainPID=7\nControlGroup=/db\nWatchdogUSec={shown}\n"
    answering(monkeypatch, unit.format("db.service", "running") + "\n" + unit.format("new.service", "start"))
    assert await hold_starters.running_services({"db.service", "new.service"}) == [("db.service", 7, "/db", seconds)]


def test_the_most_delicate_writer_sets_the_limit_unless_no_pass_could_keep_it():
    writers = Writers()
    writers.add(Path("a"), "a", 20, "watchdog")
    writers.add(Path("b"), "b", 5, "health check")
    writers.add(Path("c"), "c", 0.5, "watchdog")
    writers.add(None, "d")
    assert (writers.cgroups, writers.seconds, writers.limited_by) == (
        {Path("a"), Path("b")},
        5,
        "the health check of b",
    )
    assert writers.left_out == ["the watchdog of c allows no pause", "d has no cgroup of version 2"]
