"""Backups and restores beside restic that is run by hand, on hosts with real systemd. Needs root and restic.

The target is a folder on the machine's own disk, and the files are in the page cache. Each figure of volstore is the
time of its command, from a shell. By hand, restic also makes its repository before the first backup, checks it
after each backup, verifies a restore, and is followed by a sync, because volstore does all that too.
"""

import json
import os
import statistics
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from pathlib import Path

from tests.bench.installed_lab import InstalledLab
from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.real_hosts import root
from tests.real_hosts.backups import FOLDER, PASSWORD, cluster, crawling, setup_command, trap, write_secrets
from tests.real_hosts.host import Host
from tests.real_hosts.lab import until

_BY_HAND = f"RESTIC_PASSWORD={PASSWORD} /opt/restic/restic --quiet -r {FOLDER}/by-hand"


def fill(folder: Path, files: int, size: int) -> None:
    for number in range(files):
        (directory := folder / str(number // 1000)).mkdir(exist_ok=True)
        (directory / str(number)).write_bytes(os.urandom(size))


def _seconds(host: Host, script: str) -> float:
    began = time.perf_counter()
    host.sh(script, 3600)
    return time.perf_counter() - began


def _processor_seconds(hosts: list[Host]) -> float:
    """How much all processes of the hosts have computed. Other work on the machine hardly changes this figure."""
    return sum(int((host.cgroup / "cpu.stat").read_text().split()[1]) for host in hosts) / 1e6


def _most_memory(host: Host) -> float:
    """The largest peak of resident memory among the restics that the node agent runs now, in MiB."""
    peaks = [0.0]
    for unit in host.cgroup.glob("system.slice/volstore-restic-*.scope"):
        try:
            for pid in (unit / "cgroup.procs").read_text().split():
                lines = Path(f"/proc/{pid}/status").read_text().splitlines()
                peaks += [int(line.split()[1]) / 1024 for line in lines if line.startswith("VmHWM")]
        except OSError:  # That restic has just ended.
            continue
    return max(peaks)


def _beside(hosts: list[Host], case: str, ours: str, by_hand: str, peaks: list[float]) -> Row:
    """The commands are typed on the first host. All hosts are measured, because any of them may run a restore."""
    os.sync()  # Neither run may pay for what was written before it.
    began = _processor_seconds(hosts)
    theirs = _seconds(hosts[0], by_hand)
    os.sync()
    between = _processor_seconds(hosts)
    with ThreadPoolExecutor() as pool:
        timed = pool.submit(_seconds, hosts[0], ours)
        while not timed.done():
            peaks.extend(map(_most_memory, hosts))
            time.sleep(0.1)
    note = f"CPU: {short(_processor_seconds(hosts) - between)} s and {short(between - began)} s"
    return Row(case, timed.result(), " s", theirs, most=round(1.1 + 5 / theirs, 2), note=note)


def _volume(a: Host, b: Host, volume: str, what: str, files: int, size: int) -> Iterator[Row]:
    a.sh(f"volstore volume create {volume} --class default; volstore mount {volume} /srv/{volume}")
    fill(Path(f"/proc/{a.pid}/root/srv/{volume}"), files, size)
    restic, peaks = f"{_BY_HAND}-{volume}", []
    ours, by_hand = f"volstore volume backup create {volume}", f"cd /srv/{volume}; {restic} backup .; {restic} check"
    yield _beside([a, b], f"the first backup of {what}", ours, f"{restic} init; {by_hand}", peaks)
    yield _beside([a, b], "the next backup, with no change", ours, by_hand, peaks)
    by_hand = f"{restic} restore latest --sparse --verify --target /srv/shared/by-hand-{volume}; sync -f /srv/shared"
    yield _beside([a, b], "a restore", f"volstore volume create {volume}-2 --from-backup {volume}", by_hand, peaks)
    yield Row("restic's peak memory in the three rows above", max(peaks), " MiB", most=256)

    a.sh(f"volstore unmount {volume}")
    b.sh(f"volstore mount {volume} /srv/elsewhere; {ours}; volstore unmount {volume}", 3600)
    lines = b.sh("journalctl -o cat -u volstore-node").splitlines()
    made = json.loads([line for line in lines if "backup_made" in line][-1])
    yield Row("files that are read again after a move", made["files_read"], "", most=0)


def _delays(a: Host, b: Host, rounds: int) -> Iterator[Row]:
    """A service's start on b, after a has used the volume, with and without a backup that runs on a."""
    a.sh("volstore volume create moved --class default")
    mount = "volstore mount moved /srv/moved; head -c 5M /dev/urandom > /srv/moved/data"
    cases = {
        "a move": (mount, "volstore unmount moved"),
        "a start on another host than the backup's": (f"{mount}; volstore unmount moved", "true"),
    }
    b.sh("mv /usr/local/bin/restic /root")  # The backups of an unused volume then run on a.
    until(lambda: "none" in b.sh("volstore node status -verbose -self | grep volstore.restic"), "b has no restic")
    for case, (prepare, leave) in cases.items():
        times: dict[bool, list[float]] = {False: [], True: []}
        for has_backup in (False, True) * rounds:
            a.sh(prepare)
            if has_backup:
                trap(a, "crawl", "--tag=data")
                begun = a.lab.api("PUT", "/v1/volume/csi/moved/backup?detach=true", {})
                crawling(a)
            times[has_backup].append(_seconds(a, leave) + _seconds(b, "volstore mount moved /srv/moved"))
            if has_backup:
                a.sh(f"volstore volume operation cancel {begun['Operations'][0]['ID']}")
            b.sh("volstore unmount moved")
        without, during = statistics.median(times[False]), statistics.median(times[True])
        note = f"{short(during)} s instead of {short(without)} s"
        yield Row(f"how much a backup delays {case}", during - without, " s", most=2, note=note)


def rows(options: Options) -> Iterator[Row]:
    if reason := root.lacking():
        raise RuntimeError(reason)
    small, large = options.scaled(200_000), options.scaled(16)
    with tempfile.TemporaryDirectory() as folder:
        lab = InstalledLab(root.build(), Path(folder))
        try:
            a, b = cluster(lab, "a", "b")
            write_secrets(a)
            a.sh(f"{setup_command(FOLDER)} --new")
            yield from _volume(a, b, "small", f"{small:,} files of 1 KiB", small, 1024)
            yield from _volume(a, b, "large", f"{large} files of 64 MiB", large, 64 << 20)
            yield from _delays(a, b, options.rounds)
        except AssertionError as error:
            journals = (f"journal of {host.name}:\n{host.journal()}" for host in lab.hosts if host.is_on)
            raise RuntimeError("\n".join((str(error), *journals))) from error
        finally:
            lab.close()
