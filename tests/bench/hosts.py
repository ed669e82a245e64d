"""A planned move, and the failover from a dead host or from dead storage, as `volstore drill` measures them."""

import asyncio
import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.bench.options import Options
from tests.bench.report import Row
from volstore.drill.hosts.rehearsal import rehearse
from volstore.drill.hosts.scenarios import SCENARIOS

_CASES = {
    "host-failover": ("from a host's power cut to the first write on the next host", 15),
    "host-failover-leader": ("a power cut of the host that also runs the leading server", 15),
    "host-storage": ("from storage that hangs on the holder to the first write on the next host", 60),
}
"""By drill: what its outage is called, and the budget in seconds."""


def _drill(scenario: str) -> dict:
    """A drill that is only too slow gives a figure. One that breaks another promise is an error."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "volstore", "drill", scenario, "--json", "--report", f"{folder}/report"]
        printed = subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout
    result = json.loads(printed) if printed else {"outage": None}
    if result["outage"] is None or result["lost"] or result["overlaps"] or len(result["fenced"]) != 1:
        raise RuntimeError(f"the drill {scenario} failed: {printed}")
    return result


def _move_with_address() -> float:
    """The address is added only in the hosts' own network namespaces. The figure includes the writer's own start."""
    with tempfile.TemporaryDirectory() as folder:
        options = ["--address=192.0.2.50/24@eth0"]
        return asyncio.run(rehearse(SCENARIOS["host-failover"], Path(folder), lambda step: None, options)).planned_move


def rows(options: Options) -> Iterator[Row]:
    results = {scenario: _drill(scenario) for scenario in _CASES}
    slower = max(result["planned_move"] for result in results.values())
    yield Row("a planned move, from the last write on the old host to the first on the new host", slower, " s")
    yield Row("a planned move with an address", _move_with_address(), " s", most=2)
    for scenario, (case, most) in _CASES.items():
        yield Row(case, results[scenario]["outage"], " s", most=most)
