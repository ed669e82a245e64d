"""How much later a container starts with a volstore volume than with a local one.

As root, on a host of tests/real_hosts with one server. The times include those of the driver, which is `plugin dir`.
"""

import statistics
import sys
import tempfile
from collections.abc import Iterator
from pathlib import Path

from tests.bench.installed_lab import InstalledLab
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.real_hosts import root
from tests.real_hosts.lab import Lab


def start_ms(host, engine: str, volume: str) -> float:
    run = f"{engine} run -d --pull=never --network=none --stop-timeout=0 -v {volume}:/data bb sleep 999"
    said = host.sh(f"began=$EPOCHREALTIME; {run} > /dev/null; echo $began $EPOCHREALTIME")
    began, ended = map(float, said.splitlines()[-1].split())
    return (ended - began) * 1000


def measure(lab: Lab, host, engine: str, rounds: int) -> Row:
    host.engine(engine)
    host.sh(f"{engine} volume create plain")
    local, first, second = [], [], []
    for number in range(rounds):
        name = f"{engine}{number}"
        lab.register(name)
        host.sh(f"{engine} volume create --driver volstore {name}")
        for times, volume in ((local, "plain"), (first, name), (second, name)):
            times.append(start_ms(host, engine, volume))
        host.sh(f"{engine} rm -f $({engine} ps -q)")
    base = statistics.median(local)
    note = f"{short(base)} ms with a local volume; {statistics.median(second) - base:+.0f} ms with a mounted volume"
    case = f"{engine}: extra time for a container's start"
    return Row(case, statistics.median(first) - base, " ms", note=note)


def rows(options: Options) -> Iterator[Row]:
    if reason := root.lacking():
        sys.exit(reason)
    with tempfile.TemporaryDirectory() as folder:
        lab = InstalledLab(root.build(), Path(folder))
        try:
            lab.start_server()
            (host,) = lab.nodes("a")
            for engine in ("docker", "podman"):
                yield measure(lab, host, engine, 3 * options.rounds)
        finally:
            lab.close()
