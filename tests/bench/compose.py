"""A move and a power cut of the manual's Compose project, with real systemd and Docker
(tests/real_hosts/project.py)."""

import json
import statistics
import tempfile
import time
from collections.abc import Iterator
from datetime import datetime
from itertools import pairwise
from pathlib import Path

from tests.bench.installed_lab import InstalledLab
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.real_hosts import root
from tests.real_hosts.host import Host
from tests.real_hosts.lab import until
from tests.real_hosts.project import Project, project
from tests.real_hosts.switches import plug_into_switch


def _said(host: Host, text: str, since: float) -> float:
    """When `volstore run` first said this after `since`. All hosts share the machine's clock."""
    entries = map(json.loads, host.sh("journalctl -b -u volstore-run-app -o json").splitlines())
    times = (int(entry["__REALTIME_TIMESTAMP"]) / 1e6 for entry in entries if text in str(entry["MESSAGE"]))
    return next(at for at in times if at >= since)


def _last_container(host: Host, event: str) -> float:
    dates = host.sh(f"docker inspect -f '{{{{.State.{event}}}}}' $(docker ps -aq)").split()
    return max(datetime.fromisoformat(date).timestamp() for date in dates)


def _outage(app: Project, before: int) -> float:
    """The longest time without an order, from the order with this number on."""
    times = [at for *_, at in app.orders()[before - 1 :]]
    return max(later - earlier for earlier, later in pairwise(times))


def _move(app: Project, old: Host, new: Host) -> tuple[float, float]:
    """From the request to the start of Compose on the new host, less the time in which the containers stopped."""
    (node,) = [node["ID"] for node in app.lab.api("GET", "/v1/nodes") if node["Name"] == new.name]
    before, asked = len(app.orders()), time.time()
    app.lab.api("PUT", "/v1/volume/csi/app/move", {"NodeID": node})
    app.is_served_by(new)
    own_stop = _last_container(old, "FinishedAt") - _said(old, "stopping its containers", asked)
    return _said(new, "running: ", asked) - asked - own_stop, _outage(app, before)


def _power_cut(app: Project, old: Host, new: Host) -> tuple[float, float]:
    before, cut = len(app.orders()), time.time()
    old.power_cut()
    app.is_served_by(new)
    figures = _last_container(new, "StartedAt") - cut, _outage(app, before)
    old.boot()
    plug_into_switch(app.lab, old)
    app.is_served_by(new)
    until(lambda: not app.obstacles(), "the fence has ended")
    return figures


def rows(options: Options) -> Iterator[Row]:
    if reason := root.lacking():
        raise RuntimeError(reason)
    cases = {
        _move: ("a move, beyond the project's own stop and start", 2),
        _power_cut: ("from a host's power cut until all containers have started on the next host", 15),
    }
    with tempfile.TemporaryDirectory() as folder:
        lab = InstalledLab(root.build(), Path(folder))
        try:
            with project(lab) as app:
                old, new = app.hosts
                for measure, (case, most) in cases.items():
                    results = []
                    for _ in range(options.rounds):
                        app.lab.volstore("operator", "failover", "resume")  # This resets the brakes.
                        results.append(measure(app, old, new))
                        old, new = new, old
                    figure, outage = map(statistics.median, zip(*results, strict=True))
                    yield Row(case, figure, " s", most=most, note=f"its client gets no answer for {short(outage)} s")
        except AssertionError as error:
            journals = (f"journal of {host.name}:\n{host.journal()}" for host in lab.hosts if host.is_on)
            raise RuntimeError("\n".join((str(error), *journals))) from error
        finally:
            lab.close()
