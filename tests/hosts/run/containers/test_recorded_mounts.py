"""What volstore reads from the mount tables of real containers, which tests/real_hosts/record_mounts.py has
recorded."""

import json
from pathlib import Path

import pytest

from volstore.hosts.run.containers import inspection, placement
from volstore.linux.engines import containers
from volstore.linux.engines.containers import Place, Running
from volstore.linux.mounts import mountinfo

RECORDS = {file.stem: json.loads(file.read_text()) for file in Path(__file__).with_name("recorded_mounts").iterdir()}
DATA = "/var/lib/postgresql/data"


class Recorded:
    """A host on which one recorded container runs."""

    def __init__(self, engine, layout, monkeypatch):
        record = RECORDS[engine][layout]
        self.own, self.host = (mountinfo.parse("\n".join(record[key]).encode()) for key in ("container", "host"))
        self.facts = inspection.facts_in(engine.split("-")[0], record["inspect"])
        self.running = Running(self.facts.container, ((1, 1),), None)
        self.places = {id: Place(f"/srv/{id}", self.host.holding(f"/srv/{id}").origin) for id in ("main", "more")}
        monkeypatch.setattr(mountinfo, "read", lambda: self.host)
        monkeypatch.setattr(containers, "all_mounts", lambda _: list(self.own))

    def points(self):
        places = self.places.items()
        return {one.point: id for id, place in places for one in containers.mounts_of(self.running, [place])}


@pytest.fixture(params=sorted(RECORDS))
def recorded(request, monkeypatch):
    return lambda layout: Recorded(request.param, layout, monkeypatch)


@pytest.mark.parametrize(
    ("layout", "points"),
    [
        ("postgres-17", {DATA: "main"}),
        ("postgres-17-bound-above", {"/var/lib/postgresql": "main"}),
        ("postgres-18", {"/var/lib/postgresql": "main"}),
        ("postgres-18-bound-below", {DATA: "main"}),
        ("postgres-18-named-below", {DATA: "main"}),
        ("nextcloud", {"/var/www/html/data": "main"}),
        ("named-in-named", {"/data": "main", "/data/more": "more"}),
        ("bound-in-bound", {"/data": "main", "/data/more": "more"}),
        ("bound-in-itself", {"/data": "main", "/data/again": "main"}),
    ],
)
def test_a_volume_is_found_wherever_the_engine_has_mounted_it(recorded, layout, points):
    assert recorded(layout).points() == points


@pytest.mark.parametrize("engine", sorted(RECORDS.keys() - {"podman-5.4"}))  # There the lab's `rslave` had no effect.
@pytest.mark.parametrize(
    ("layout", "points"), [("monitor", {}), ("monitor-of-srv", {}), ("monitor-with-a-bind", {"/host/spare": "main"})]
)
def test_what_a_monitor_gets_from_the_host_is_not_its_own(engine, layout, points, monkeypatch):
    monitor = Recorded(engine, layout, monkeypatch)
    assert monitor.own.at("/host/main") or monitor.own.at("/host/srv/main")
    assert monitor.points() == points


def test_a_mount_that_leaves_the_host_during_the_search_is_not_the_monitors_own(monkeypatch):
    monitor = Recorded("docker-26.1", "monitor-of-srv", monkeypatch)

    def unmount():
        monitor.own = [mount for mount in monitor.own if mount.point != "/host/main"]
        return mountinfo.MountTable(mount for mount in monitor.host if mount.point != "/srv/main")

    monkeypatch.setattr(mountinfo, "read", unmount)
    assert monitor.points() == {}


@pytest.mark.parametrize(
    ("layout", "is_filled", "words"),
    [
        ("postgres-17", True, ""),
        ("postgres-18", True, ""),
        ("postgres-17-bound-above", True, f"a local volume hides volume main at {DATA}"),
        ("postgres-18-bound-below", True, "has files in an unnamed volume at /var/lib/postgresql"),
        ("postgres-18-named-below", True, "has files in an unnamed volume at /var/lib/postgresql"),
        ("postgres-18-bound-below", False, ""),
        ("nextcloud", True, "has files in an unnamed volume at /var/www/html"),
        ("named-in-named", True, ""),
    ],
)
def test_data_beside_the_volume_is_found(recorded, layout, is_filled, words):
    host = recorded(layout)
    found, points = [host.facts], {host.facts.container: host.points()}
    filled = [mount["Name"] for mount in host.facts.unnamed_volumes if is_filled]
    verdict = placement.verdict_on(
        placement.View({"main": "/srv/main"}, found, points, filled, host.facts.started + 60)
    )
    assert words in verdict.misplaced
    assert (bool(verdict.misplaced), verdict.would_delete) == (bool(words), bool(words))
