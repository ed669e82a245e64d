"""A planned move, and the failover of a host with and without the leader, as `volstore drill` measures them."""

from __future__ import annotations

import json
import subprocess
import sys
import tempfile
from collections.abc import Iterator

from tests.bench.options import Options
from tests.bench.report import Row
from volstore.drill.hosts.scenarios import SCENARIOS

_CASES = {
    "host-failover": "from a host's power cut to the first write on the next",
    "host-failover-leader": "the same, if the host also ran the leader",
}


def _drill(scenario: str) -> dict:
    """A drill that is only too slow gives a figure. One that breaks another promise is an error."""
    with tempfile.TemporaryDirectory() as folder:
        command = [sys.executable, "-m", "volstore", "drill", scenario, "--json", "--report", f"{folder}/report"]
        printed = subprocess.run(command, stdout=subprocess.PIPE, text=True).stdout
    result = json.loads(printed) if printed else {"outage": None}
    if result["outage"] is None or result["lost"] or result["overlaps"] or len(result["fenced"]) != 1:
        raise RuntimeError(f"the drill {scenario} failed: {printed}")
    return result


def rows(options: Options) -> Iterator[Row]:
    results = {scenario: _drill(scenario) for scenario in _CASES}
    slower = max(result["planned_move"] for result in results.values())
    yield Row("a planned move, from the last write to the first; the slower of two", slower, " s", most=1)
    for scenario, case in _CASES.items():
        yield Row(case, results[scenario]["outage"], " s", most=SCENARIOS[scenario].outage)
