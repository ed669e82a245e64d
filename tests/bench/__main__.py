"""Measures the tables of docs/reference/performance.md, and further ones: all, or the named parts. Most need root.

A missed budget is printed, but is no failure: other work on the machine affects the figures. A refused request
ends its part with an error. The other parts still run, and the exit code is 1.
"""

import argparse
import os
import resource
import signal
import subprocess
import sys
from collections.abc import Callable, Iterable
from typing import NamedTuple

from tests.bench import (
    backup_history,
    backups,
    compose,
    containers,
    copies,
    creates,
    far_backups,
    fleet,
    growth,
    hosts,
    large,
    measuring,
    mounts,
    outage,
    peers,
    replicas,
    report,
    sites,
    storage,
)
from tests.bench.options import Options
from tests.bench.report import Row


class Part(NamedTuple):
    """`beside`: what its figures are held against. `offline`: it runs in a network namespace with only loopback.
    `in_manual` is false if no user's choice depends on its table, which is then only printed."""

    rows: Callable[[Options], Iterable[Row]]
    beside: str = ""
    offline: bool = False
    in_manual: bool = True


PARTS = {
    "nomad": Part(peers.against_nomad, "Nomad", offline=True),
    "leaders": Part(peers.lost_leaders, "Nomad", offline=True),
    "outage": Part(outage.rows, offline=True),
    "sites": Part(sites.rows, "without learners"),
    "etcd": Part(peers.against_etcd, "etcd"),
    "requests": Part(peers.other_requests, in_manual=False),
    "clients": Part(peers.many_clients, in_manual=False),
    "mounts": Part(mounts.rows, "against", in_manual=False),
    "storage": Part(storage.rows, in_manual=False),
    "copies": Part(copies.rows, "`cp -a` and a sync", in_manual=False),
    "measuring": Part(measuring.rows, "without them", in_manual=False),
    "backups": Part(backups.rows, "restic by hand"),
    "backup-history": Part(backup_history.rows, "restic by hand", in_manual=False),
    "far-backups": Part(far_backups.rows),
    "creates": Part(creates.rows, "the driver alone", in_manual=False),
    "containers": Part(containers.rows, in_manual=False),
    "hosts": Part(hosts.rows),
    "replicas": Part(replicas.rows, "DRBD and WireGuard by hand"),
    "compose": Part(compose.rows),
    "large": Part(large.rows, in_manual=False),
    "growth": Part(growth.rows, "against", in_manual=False),
    "fleet": Part(fleet.rows, in_manual=False),
}
_OFFLINE = ("unshare", "--net", "sh", "-c", 'ip link set lo up && exec "$@"', "sh")


def _parser() -> argparse.ArgumentParser:
    parser = argparse.ArgumentParser(
        prog="python -m tests.bench", description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add = parser.add_argument
    add("parts", nargs="*", metavar="PART", help=", ".join(PARTS))
    add("--write", action="store_true", help="also replace those tables that docs/reference/performance.md has")
    add("--rounds", type=int, default=3, help="figures are medians of so many; quick cases get three times as many")
    add("--seconds", type=int, default=5, help="the length of each run of wrk")
    add("--scale", type=float, default=1, help="multiplies all sizes: 0.02 tries a bench")
    add("--largest", type=int, default=1_000_000, help="the most volumes of growth; a million take some 3 GiB")
    add("--most-mounts", type=int, default=1000, help="the mounts that are held against a tenth as many")
    add("--fleet-seconds", type=int, default=300, help="the length of the fleet's load")
    add("--nomad", default="nomad", metavar="PROGRAM", help="default: the one on PATH")
    add("--etcd", action="append", default=[], metavar="PROGRAM", help="default: the one on PATH")
    add("--hostpath", metavar="PROGRAM", help="the driver of mounts and creates; default: volstore plugin dir")
    add("--here", choices=PARTS, help=argparse.SUPPRESS)
    return parser


def _measure(name: str, options: Options, *, write: bool) -> None:
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it stops its servers, and unmounts
    _, most = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (most, most))
    part, machine, load = PARTS[name], report.machine(), os.getloadavg()[0]
    rows = list(part.rows(options))
    print(f"## {name}\n\n{machine}; load before {load:.1f}.\n\n{report.table(rows, part.beside)}", flush=True)
    if write and part.in_manual:
        report.write(name, f"{machine}.\n\n{report.table(rows, part.beside, budgets=False)}")


def main() -> int:
    parser = _parser()
    given = vars(parser.parse_args())
    names, here, write = given.pop("parts") or list(PARTS), given.pop("here"), given.pop("write")
    if unknown := [name for name in names if name not in PARTS]:
        parser.error(f"there is no part {unknown[0]}; the parts are {', '.join(PARTS)}")
    if write and given["scale"] != 1:
        parser.error("--write takes no --scale, because the tables are of the full sizes")
    if here:
        _measure(here, Options(**given), write=write)
        return 0
    failed = []
    for name in names:  # Each has a process of its own: some change their network, or freeze their objects.
        command = [sys.executable, "-m", "tests.bench", *sys.argv[1:], f"--here={name}"]
        if subprocess.run([*(_OFFLINE if PARTS[name].offline else ()), *command]).returncode != 0:
            failed.append(name)
    if failed:
        print(f"failed: {', '.join(failed)}", file=sys.stderr)
    return 1 if failed else 0


if __name__ == "__main__":
    sys.exit(main())
