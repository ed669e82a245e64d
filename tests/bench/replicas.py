"""Replicated volumes in emulated guests: the time of a failover, the cost of a write, and a writer during a resync.

The servers run in the lab's hub, at full speed. Each case takes a started `Replicas`, and leaves its volume settled.
"""

import os
import re
import signal
import sys
import time
from collections.abc import Iterator
from statistics import harmonic_mean, median

from tests.bench.options import Options
from tests.bench.report import Row, short
from tests.machines import image
from tests.machines.cluster import Cluster
from tests.machines.lab import HUB, Lab
from tests.machines.machine import Machine
from tests.machines.replicas import PATIENCE, VOLUME, Replicas, with_writer
from tests.simulation.replicas.options import resync_limit
from volstore.hosts.node.replicas.kernel import CHECKSUMS, DISK_OPTIONS, NET_OPTIONS
from volstore.protocol.replicas import PORTS

_BY_HAND = PORTS.start - 100
"""The device number and the port of the DRBD that volstore doesn't manage."""
_SET_UP_BY_HAND = """pool=$(lvs --noheadings -S segtype=thin-pool -o lv_name {group} | xargs)
lvcreate -y -V 64M -n hand {group}/$pool; lvcreate -y -L 4M -n hand-meta {group}
drbdmeta --force {number} v08 /dev/{group}/hand-meta flex-external create-md
drbdmeta {number} v08 /dev/{group}/hand-meta flex-external apply-al
drbdsetup new-resource hand; drbdsetup new-minor hand {number} 0
drbdsetup attach {number} /dev/{group}/hand /dev/{group}/hand-meta flexible
ip link add hand type wireguard; ip address add 10.99.0.{own.number}/24 dev hand; ip link set hand up
wg set hand private-key /run/hand.key listen-port {number} \\
    peer {key} endpoint {other.address}:{number} allowed-ips 10.99.0.{other.number}
drbdsetup connect hand ipv4:10.99.0.{own.number}:{number} ipv4:10.99.0.{other.number}:{number} --protocol=C
echo 'resource hand {{ device minor {number}; disk /dev/{group}/hand; meta-disk /dev/{group}/hand-meta;
    on {own.name} {{ address 10.99.0.{own.number}:{number}; }}
    on {other.name} {{ address 10.99.0.{other.number}:{number}; }} }}' >/etc/drbd.d/hand.res
DRBD_MINOR={number} drbdadm before-resync-source minor-{number}"""
"""The kernel asks `drbdadm` before each resync, and `drbdadm` refuses a device that no file describes."""
_RESYNC = """dd if=/dev/zero of={data} bs=4M count=16 oflag=direct status=none
began=$EPOCHREALTIME; drbdsetup invalidate {number}
until [[ $(</proc/drbd) == *"{number}: cs:Connected ro:Secondary/Primary ds:UpToDate/UpToDate"* ]]; do sleep 0.1; done
echo $began $EPOCHREALTIME"""
"""The target is wiped first, because a resync sends only the blocks whose checksums differ."""
_SERVER_PORTS = {"a": 4656, "b": 4666}


def writes(replicas: Replicas, rounds: int) -> Iterator[Row]:
    """DRBD and WireGuard by hand have their default settings, and use the same thin pools. The two take turns at going
    first. The rounds are many and short, because the speed of an emulated guest drifts within seconds."""
    first, second = hosts = replicas.settle()
    volume, device = replicas.create("speed", hosts), f"/dev/drbd{_BY_HAND}"
    keys = {host: replicas.on(host, "umask 077; wg genkey | tee /run/hand.key | wg pubkey").strip() for host in hosts}
    for host, other in ((second, first), (first, second)):
        replicas.stop_writer(host)
        ends = {"own": host, "other": other, "key": keys[other]}
        replicas.on(host, _SET_UP_BY_HAND.format(number=_BY_HAND, group=host.pool.group, **ends))
    replicas.until(lambda: f"{_BY_HAND}: cs:Connected" in first.sh("cat /proc/drbd"), "the DRBD by hand connects")
    replicas.on(first, f"drbdsetup new-current-uuid {_BY_HAND} --clear-bitmap; drbdsetup primary {_BY_HAND}")
    replicas.on(first, f"volstore mount {volume} /srv/ours; mkdir -p /srv/hand")
    replicas.on(first, f"mkfs.ext4 -q -b $(stat -fc %S /srv/ours) {device}; mount {device} /srv/hand")
    for size, block, count in (("4 KiB", "4k", 20), ("1 MiB", "1M", 4)):
        times = {"ours": [], "hand": []}
        for turn in range(rounds + 1):
            for place in sorted(times, reverse=turn % 2 == 1):
                words = f"of=/srv/{place}/file bs={block} count={count} oflag=direct,dsync conv=notrunc"
                said = replicas.on(first, f"dd if=/dev/zero {words}")
                times[place].append(float(re.search(r"([\d.]+) s,", said)[1]) * 1000 / count)
        ours, by_hand = (taken[1:] for taken in times.values())  # The first round allocates the blocks.
        spread = f"{short(min(ours))} to {short(max(ours))} ms in {rounds} rounds"
        yield Row(f"a synced write of {size}", median(ours), " ms", median(by_hand), most=1.05, note=spread)
    yield _whole_resync(replicas, first, second, volume)
    replicas.on(first, f"umount /srv/hand; volstore unmount {volume}")
    for host in hosts:
        replicas.on(host, "drbdsetup down hand; rm /etc/drbd.d/hand.res; ip link delete hand; udevadm settle")
        replicas.on(host, f"lvremove -y {host.pool.group}/hand{{,-meta}}")
        replicas.start_writer(host)
    replicas.destroy(volume)
    replicas.settle()


def _whole_resync(replicas: Replicas, source: Machine, target: Machine, volume: str) -> Row:
    """The DRBD by hand gets our rates and checksums, because its default rate would hide the cost of the tunnel."""
    rates = " ".join(option for option in DISK_OPTIONS if option.startswith("--c-"))
    for host, other in ((source, target), (target, source)):
        ends = " ".join(f"ipv4:10.99.0.{end.number}:{_BY_HAND}" for end in (host, other))
        replicas.on(host, f"drbdsetup disk-options {_BY_HAND} {rates}; drbdsetup net-options {ends} {CHECKSUMS}")
    replicas.on(source, "for place in ours hand; do yes | head -c 40M >/srv/$place/data; sync -f /srv/$place; done")
    scripts = [
        _RESYNC.format(data=replicas.data_device(target, volume), number=replicas.minor(target, volume)),
        _RESYNC.format(data=f"/dev/{target.pool.group}/hand", number=_BY_HAND),
    ]
    times = {script: [] for script in scripts}
    for turn in range(6):
        for script in scripts[:: 1 if turn % 2 else -1]:
            began, ended = map(float, replicas.on(target, script).split()[-2:])
            times[script].append(ended - began)
    ours, by_hand = times.values()
    spread = f"{short(min(ours))} to {short(max(ours))} s in {len(ours)} rounds"
    return Row("a resync of 64 MiB", median(ours), " s", median(by_hand), most=1.05, note=spread)


def start_server_of(cluster: Cluster, name: str) -> None:
    """Starts a further server in the hub. It has the name of a host, as the server on that host would."""
    folder, joining = cluster.lab.work / f"server-{name}", ""
    if not folder.exists():
        joining = "--join " + cluster.api("PUT", "/v1/join/token", {"Role": "server", "TTL": "1h"})["Token"]
    cluster.sh(
        f"volstore setup server --dir {folder} --name {name} --host {HUB} --port {_SERVER_PORTS[name]} {joining}"
    )


def make_leader(replicas: Replicas, name: str) -> int:
    """Returns the process ID of the server of this host, which then leads. The cluster keeps its three servers."""
    cluster = replicas.cluster
    for each in _SERVER_PORTS:
        start_server_of(cluster, each)

    def leads():
        cluster.run(f"volstore operator raft transfer-leadership --peer-id {name}")
        return cluster.api("GET", "/v1/status/leader") == f"{HUB}:{_SERVER_PORTS[name] + 1}"

    replicas.until(leads, f"the server {name} leads")
    return int((replicas.lab.work / f"server-{name}/volstore.pid").read_text())


def _one_failover(replicas: Replicas, *, leads: bool) -> float:
    old, new = replicas.settle()
    if leads:
        server = make_leader(replicas, old.name)
        replicas.stays(lambda: not replicas.is_down(old), "the new leader hears the holder", 15)
        os.kill(server, signal.SIGSTOP)  # A killed server would close its connections, unlike one without power.
    began, before = time.monotonic(), len(replicas.records())
    old.power_cut()
    with replicas.explaining():
        while not any(record.host == new.name for record in replicas.records()[before:]):
            assert time.monotonic() < began + PATIENCE, f"{new.name} doesn't take over"
            time.sleep(0.1)
    seconds = time.monotonic() - began
    if leads:
        os.kill(server, signal.SIGKILL)
    old.boot()
    if leads:
        start_server_of(replicas.cluster, old.name)
    replicas.settle()
    return seconds


def failover(replicas: Replicas, rounds: int, *, leads: bool = False) -> list[Row]:
    """The budget doesn't count the guest's own `mount`. The figure does, and the start of the writer too."""
    seconds = [_one_failover(replicas, leads=leads) for _ in range(rounds)]
    case = "from a power cut to the first write on the other host" + (", if the leader dies too" if leads else "")
    return [Row(case, median(seconds), " s", most=15, note=f"runs: {', '.join(map(short, seconds))} s")]


def _writes_a_second(replicas: Replicas, host, volume: str) -> float:
    said = replicas.on(host, f"dd if=/dev/zero of=/srv/{volume}/file bs=4k count=100 oflag=direct,dsync conv=notrunc")
    return 100 / float(re.search(r"([\d.]+) s,", said)[1])


def resync(replicas: Replicas) -> list[Row]:
    """DRBD yields to a writer only above `c-min-rate`, which guests don't reach. So the second resync lowers it."""
    holder, other = replicas.settle()
    volume = replicas.new_name("resync")
    replicas.hub(f"volstore volume create {volume} --class replicated --size 256MiB")
    replicas.in_step(volume)
    replicas.on(holder, f"volstore mount {volume} /srv/{volume}; cd /srv/{volume}; yes | head -c 64M >data; sync -f .")
    usual, found = median(_writes_a_second(replicas, holder, volume) for _ in range(9)), []
    for case, least in (("a writer's loss of rate during a resync", 0), ("the same, if it yields above 4 MiB/s", 4)):
        during, speed = _during_resync(replicas, volume, holder, other, least)
        note = f"{short(during)} synced writes a second instead of {short(usual)}; the resync had {short(speed)} MiB/s"
        found.append(Row(case, 100 * (1 - during / usual), "%", note=note))
    replicas.on(holder, f"volstore unmount {volume}")
    replicas.destroy(volume)
    allowed = 2**40 / resync_limit(*DISK_OPTIONS, *NET_OPTIONS)  # A link of 10 Gbit/s needs 880 s.
    limit = Row("a resync of 1 TiB at the settings' limit", allowed, " s", most=880, note="derived from DRBD's source")
    return [*found, limit]


def _during_resync(replicas: Replicas, volume: str, holder, other, least: int) -> tuple[float, float]:
    """The writer's rate while a new copy is filled, and the MiB/s of that resync. The writer's last round ends after
    the resync, and doesn't count."""
    replicas.in_step(volume)
    replicas.hub(f"volstore volume copy replace {volume} {other.name} {other.name}")
    replicas.until(lambda: replicas.drbd(holder, volume).connection == "SyncSource", "the resync begins")
    began, rates = time.monotonic(), []
    for host in (holder, other) if least else ():
        replicas.on(host, f"drbdsetup disk-options {replicas.minor(host, volume)} --c-min-rate={least}M")
    while replicas.drbd(holder, volume).connection == "SyncSource":
        assert time.monotonic() < began + PATIENCE, "the resync doesn't end"
        rates.append(_writes_a_second(replicas, holder, volume))
    assert len(rates) > 1, "no round of the writer has ended within the resync"
    return harmonic_mean(rates[:-1]), 256 / (time.monotonic() - began)


def failover_of_ten(replicas: Replicas, rounds: int) -> list[Row]:
    """The writer's service gets nine further volumes, and keeps them. It starts only when all are mounted."""
    hosts, volumes = replicas.settle(), [f"further{number}" for number in range(9)]
    for host in reversed(hosts):
        replicas.stop_writer(host)
    for volume in volumes:
        replicas.hub(f"volstore volume create {volume} --class replicated --size 8MiB")
    options = " ".join(f"--volume {volume}:/srv/{volume}" for volume in volumes)
    for host in hosts:
        replicas.on(host, f"sed -i 's|volstore run|& {options}|' /etc/systemd/system/{VOLUME}.service")
        replicas.on(host, "systemctl daemon-reload")
    for host in hosts:
        replicas.start_writer(host)
    seconds = []
    for _ in range(rounds):
        replicas.settle()
        for volume in volumes:
            replicas.in_step(volume)
        seconds.append(_one_failover(replicas, leads=False))
    case = "from a power cut to the first write on the other host, with ten volumes"
    return [Row(case, median(seconds), " s", note=f"runs: {', '.join(map(short, seconds))} s")]


def _cases(replicas: Replicas, rounds: int) -> Iterator[Row]:
    yield from writes(replicas, 100 * rounds)
    yield from resync(replicas)
    yield from failover(replicas, rounds)
    yield from failover(replicas, rounds, leads=True)
    yield from failover_of_ten(replicas, rounds)


def rows(options: Options) -> Iterator[Row]:
    """Each row is also printed at once, so that a late failure doesn't cost the earlier figures."""
    if reason := image.lacking():
        raise SystemExit(reason)
    with Lab(image.build()) as lab:
        replicas = Replicas(Cluster(lab, with_writer))
        replicas.start()
        for row in _cases(replicas, options.rounds):
            print(*filter(None, row.cells()), sep=" | ", file=sys.stderr, flush=True)
            yield row
