"""What the scenarios of replicated volumes have in common: hosts, a volume with a writer, faults, and the checks.

The volume VOLUME is *settled* when it has two current copies, its writer (ledger.py) runs on one of their hosts, and
the other host stands by. A scenario begins and ends with `settle`, and doesn't care which host has which role.
"""

import contextlib
import json
import re
import secrets
import subprocess
import time
from collections import Counter
from functools import partial
from typing import NamedTuple

from tests.machines.cluster import until
from tests.machines.lab import at_once
from tests.machines.pools import PoolFile, SpareDisk

VOLUME, PATH, ADDRESS = "ledger", "/srv/ledger", "10.0.0.60"
PATIENCE = 400
TAKEOVER_SECONDS = 25
"""To see that no host takes over, a scenario watches for this long."""
LEDGER = "/usr/bin/python3 -IS /opt/source/tests/machines/ledger.py"
UNIT = f"""\
[Unit]
Wants=volstore-node.service
After=volstore-node.service volstore-holds.service
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart=/opt/volstore/bin/volstore run --address {ADDRESS}/16 {VOLUME} {PATH} -- {LEDGER} write
Restart=always
RestartSec=2
KillMode=mixed
TimeoutStopSec=90
Delegate=yes

[Install]
WantedBy=multi-user.target
"""
LVM = """--config 'devices/global_filter=["r|^/dev/drbd|"]'"""
"""With this option, a command of LVM doesn't hang on a frozen volume."""


class Record(NamedTuple):
    host: str
    run: str
    file: str
    number: int


class Drbd(NamedTuple):
    """A line of /proc/drbd."""

    connection: str = "Unconfigured"
    role: str = ""
    disk: str = ""
    peer_disk: str = ""
    frozen: bool = False


def late_files(records):
    """The files whose writer went on after a later run had begun. One late record proves nothing, because a host may
    be paused between a sync and its announcement. Like any other, that record must be on the volume."""
    runs, late = [], Counter()
    for record in records:
        if record.run not in runs:
            runs.append(record.run)
        late[record.file] += record.run != runs[-1]
    return [file for file, count in late.items() if count > 1]


def with_writer(cluster):
    """A `set_up` for `Cluster`, after which `Replicas.start` finds its work done."""
    Replicas(cluster).start()


class Replicas:
    """The hosts named in `spare_disks` have their copies in a volume group, and all others in a pool file. `options`
    are for `volstore setup node`."""

    def __init__(self, cluster, spare_disks="b", options="--reset-on-failure"):
        self._options = options
        self.cluster, self.lab, self._spare_disks = cluster, cluster.lab, spare_disks
        self.hosts = {}
        self.accepted_losses = set()
        self._announced = self.lab.work / "announced"
        self._announced.touch()
        self._minors = {}

    def start(self):
        """Boots a and b, and settles the volume on them. After a failure it may be called again."""
        hosts = at_once(partial(self.host, "a"), partial(self.host, "b"))
        if VOLUME not in [volume["ID"] for volume in self.cluster.api("GET", "/v1/volumes?type=csi")]:
            self.hub(f"volstore volume create {VOLUME} --class replicated --size 64MiB --hosts a,b")
        at_once(*(partial(self.start_writer, host) for host in hosts))
        self.settle()

    def guest(self, name):
        """A guest whose `pool` is ready for `volstore setup node`."""
        guest = self.cluster.guest(name)
        if guest.pool is None:
            guest.pool = SpareDisk(guest) if name in self._spare_disks else PoolFile(guest)
            if not self.cluster.has_joined(name):
                guest.pool.make()
        return guest

    def host(self, name):
        """A node with replicated storage."""
        guest = self.guest(name)
        if name not in self.hosts:
            if not self.cluster.has_joined(name):
                guest.write(f"/etc/systemd/system/{VOLUME}.service", UNIT)
                self.cluster.node(name, f"--replicated {guest.pool.option} {self._options}")
            self.listen_to(guest)
        return guest

    def listen_to(self, guest):
        following = f"tail -n 0 -s 0.05 -f {guest.folder}/ttyS1 | grep -a --line-buffered . >> {self._announced}"
        self.lab.start_in_hub(["sh", "-c", following])
        self.hosts[guest.name] = guest

    def start_writer(self, host):
        self.on(host, f"systemctl enable --no-reload {VOLUME}; sync -f /etc; systemctl start --no-block {VOLUME}")

    def stop_writer(self, host):
        self.on(host, f"systemctl disable --no-reload {VOLUME}; sync -f /etc; systemctl stop {VOLUME}")

    # Commands and waits, whose failures describe the cluster

    def describe(self):
        def of_host(host):
            script = "cat /proc/drbd /run/volstore/replicas/*.json; echo; dmesg | tail -n 12"
            script += "; ps -eo stat,etimes,wchan:30,args | grep -E '^D|[d]rbdsetup'"
            script += f"; journalctl --no-pager -o cat -n 20 -u 'volstore*' -u {VOLUME} | cut -c -300"
            try:
                return f"--- {host.name}\n{host.run(script, timeout=15).stdout}"
            except RuntimeError, TimeoutError:
                return f"--- {host.name} is off, or doesn't answer"

        def of_servers():
            asked = (f"api /v1/volume/csi/{VOLUME}/copies", "api /v1/standbys", "health")
            script = "; ".join(f"timeout 10 volstore operator {words} || :" for words in asked)
            return re.sub(r"\n  +", " ", self.cluster.run(script).stdout)

        return "\n".join(at_once(of_servers, *(partial(of_host, host) for host in self.lab.machines)))

    @contextlib.contextmanager
    def explaining(self):
        try:
            yield
        except (AssertionError, TimeoutError, subprocess.TimeoutExpired) as error:
            if not hasattr(error, "__notes__"):
                error.add_note(self.describe())
            raise

    def hub(self, script):
        with self.explaining():
            return self.cluster.sh(script, timeout=PATIENCE)

    def on(self, host, script):
        with self.explaining():
            return host.sh(script, timeout=PATIENCE * self.lab.clock.slowdown)

    def succeeds(self, host, script):
        with self.explaining():
            return host.run(script, timeout=PATIENCE * self.lab.clock.slowdown).returncode == 0

    def until(self, condition, what):
        with self.explaining():
            return until(condition, what, PATIENCE * self.lab.clock.slowdown)

    def stays(self, condition, what, seconds=TAKEOVER_SECONDS):
        end = time.monotonic() + seconds * self.lab.clock.slowdown
        with self.explaining():
            while time.monotonic() < end:
                time.sleep(1)
                assert condition(), f"no longer true: {what}"

    # Looking

    def copies(self, volume=VOLUME):
        """What the servers say of each copy, by the name of its host."""
        answer = self.cluster.api("GET", f"/v1/volume/csi/{volume}/copies")
        return {copy["NodeName"]: copy for copy in answer["Copies"]}

    def problems(self):
        """Most scenarios never give the standby a turn, so that notice is left out."""
        details = self.cluster.api("GET", "/v1/operator/health")["Details"]
        return "\n".join(problem["Text"] for problem in details if problem["Kind"] != "untried-standby")

    def is_down(self, host):
        return {node["Name"]: node["Status"] for node in self.cluster.api("GET", "/v1/nodes")}[host.name] == "down"

    def minor(self, host, volume=VOLUME):
        """The number of the volume's device, and its port. Only the first call needs the servers."""
        if volume not in self._minors:
            disk = self.cluster.api("GET", f"/v1/volume/csi/{volume}")["ExternalID"]
            self._minors[volume] = json.loads(self.on(host, f"cat /run/volstore/replicas/{disk}.json"))["minor"]
        return self._minors[volume]

    def has_new_disk(self, volume=VOLUME):
        """Call this after a revert, because the new disk has another device."""
        self._minors.pop(volume, None)

    def drbd(self, host, volume=VOLUME):
        line = rf"\b{self.minor(host, volume)}: cs:(\w+) ro:(\w+)/\w+ ds:(\w+)/(\w+) . (.)"
        found = re.search(line, self.on(host, '[ ! -e /proc/drbd ] || echo "$(</proc/drbd)"'))
        return Drbd(*found.groups()[:4], found[5] == "s") if found else Drbd()

    def data_device(self, host, volume=VOLUME):
        """The logical volume below DRBD. The smaller one beside it has DRBD's metadata."""
        sizes = self.on(host, f"cd /sys/block/drbd{self.minor(host, volume)}/slaves; grep -H . */size").split()
        return "/dev/" + max(sizes, key=lambda line: int(line.split(":")[1])).split("/")[0]

    def whole_resyncs(self, host):
        """How often the host has marked a whole copy for a resync since its boot."""
        return self.on(host, "dmesg").count("aka FullSync")

    def logical_volumes(self, host):
        return set(self.on(host, f"lvs {LVM} --noheadings -o lv_name 2>/dev/null").split())

    def records(self):
        """All acknowledged records, in the order of their announcements."""
        found = re.findall(r"<(((\w)-\w+)\.\w+) (\d+)>", self._announced.read_text(errors="replace"))
        return [Record(host, run, file, int(number)) for file, run, host, number in found]

    # Waiting

    def writes(self, host):
        """Waits until the host has acknowledged some more records in both files. Returns the name of its run."""
        before = len(self.records())

        def has_written():
            new = [record for record in self.records()[before:] if record.host == host.name]
            counts = Counter(record.file for record in new if record.run == new[-1].run)
            return len(counts) == 2 and min(counts.values()) >= 2 and new[-1].run

        return self.until(has_written, f"{host.name} writes")

    def stays_secondary(self, host):
        self.stays(lambda: self.drbd(host).role != "Primary", f"{host.name} isn't promoted")

    def freezes(self, host, volume=VOLUME):
        self.until(lambda: self.drbd(host, volume).frozen, f"{volume} is frozen on {host.name}")

    def goes_on_alone(self, holder):
        self.until(lambda: self.drbd(holder).peer_disk != "UpToDate", f"{holder.name} misses the other copy")
        return self.writes(holder)

    def has_address(self, host):
        return f"{ADDRESS}/" in self.on(host, "ip -o address")

    def gives_up(self, host):
        """Waits until nothing of the service is left on the host."""
        left = f"grep -w /dev/drbd{self.minor(host)} /proc/mounts || pgrep -fx '{LEDGER} write'"
        self.until(lambda: not self.succeeds(host, left), f"{host.name} has neither the mount nor a writer")
        self.until(lambda: not self.has_address(host), f"{host.name} has given up the address")

    def in_step(self, volume=VOLUME):
        """Waits until the servers and both kernels say that there are two current copies."""

        def is_in_step():
            copies = self.copies(volume)
            if [(copy["State"], copy["Fault"]) for copy in copies.values()] != [("current", "")] * 2:
                return False
            seen = [self.drbd(self.hosts[name], volume) for name in copies]
            return all(each == Drbd("Connected", each.role, "UpToDate", "UpToDate") for each in seen)

        self.until(is_in_step, f"{volume} has two current copies")

    def settle(self):
        """Waits until the volume is settled, and checks the records. Returns the holder, and the standby."""

        def roles():
            rows, copies = self.cluster.api("GET", f"/v1/standbys?volume_id={VOLUME}"), self.copies()
            rows = [row for row in rows if not row["Unready"]]  # A slow start may still end in a move.
            fit = {row["State"]: row["NodeName"] for row in rows if row["NodeName"] in copies and not row["Obstacle"]}
            return set(fit) == {"holding", "waiting"} and (self.hosts[fit["holding"]], self.hosts[fit["waiting"]])

        self.in_step()
        holder, standby = self.until(roles, "one host holds the volume, and the other stands by")
        self.serves(holder)
        self.gives_up(standby)
        return holder, standby

    def with_holder(self, name):
        """Like `settle`, but first moves the volume to this host."""
        if (hosts := self.settle())[0].name == name:
            return hosts
        self.hub(f"volstore volume move {VOLUME} {name}")
        return self.settle()

    # Checks

    def lost(self, holder):
        """The acknowledged records that the volume lacks."""
        records = self.records()
        stored = dict(line.split() for line in self.on(holder, f"VOLSTORE_PATH={PATH} {LEDGER} read").splitlines())
        return {record for record in records if record.number > int(stored.get(record.file, 0))} - self.accepted_losses

    def serves(self, holder):
        """Waits until the host writes, and checks both promises for all records so far."""
        self.writes(holder)
        with self.explaining():
            assert not (lost := self.lost(holder)), f"{len(lost)} acknowledged records are lost: {sorted(lost)[:5]}"
            assert not (late := late_files(self.records())), f"an old holder went on acknowledging: {late}"
            assert self.has_address(holder), f"{holder.name} lacks the address"

    def compare_copies(self):
        """Settles, and checks that both disks have the same bytes."""
        self.compare_bytes(*self.settle())

    def compare_bytes(self, holder, other, volume=VOLUME):
        """The holder must have the volume at /srv/VOLUME."""
        reading = "set -o pipefail; dd if={} bs=4M iflag=direct status=none | md5sum"
        sums = [partial(self.on, host, reading.format(self.data_device(host, volume))) for host in (holder, other)]
        self.on(holder, f"mountpoint /srv/{volume}; fsfreeze -f /srv/{volume}")
        try:
            first, second = at_once(*sums)
        finally:
            self.on(holder, f"fsfreeze -u /srv/{volume}")
        assert first == second, f"the copies of {volume} differ"

    # Further volumes

    def new_name(self, word):
        """A name that is new even if the scenario is repeated."""
        return f"{word}{secrets.token_hex(2)}"

    def create(self, word, hosts):
        volume, names = self.new_name(word), ",".join(host.name for host in hosts)
        self.hub(f"volstore volume create {volume} --class replicated --size 64MiB --hosts {names}")
        self.in_step(volume)
        return volume

    def released(self, volume):
        self.until(lambda: not any(copy["Holds"] for copy in self.copies(volume).values()), f"{volume} is released")

    def destroy(self, *volumes):
        for volume in volumes:
            self.released(volume)
            self.hub(f"volstore volume delete {volume}")
            if volume in self.hub("volstore volume bin list"):
                self.hub(f"volstore volume bin empty --yes {volume}")

    # Faults. Those of one host are in machine.py and pools.py.

    def link_between(self, up):
        """Cuts or mends the way from host to host. They still reach the servers. All cables must be plugged in."""
        for host in self.hosts.values():
            self.lab.in_hub(f"ip link set tap{host.number} type bridge_slave isolated {'off' if up else 'on'}")

    def heal(self):
        """Ends the faults of power, network, disks and the server."""

        def heal_host(host):
            host.link(up=True)
            if not (host.is_on and host.root_disk.works):
                host.boot()
            host.pause(False)
            self.on(host, "ip neigh flush dev eth0 nud permanent; while ip -6 rule del pref 7; do :; done")
            host.pool.restore()

        if not self.hub("ss -Hltn sport = :4646"):
            self.cluster.start_server()
        at_once(*(partial(heal_host, host) for host in self.hosts.values()))
        self.link_between(up=True)

    def link_of(self, host, volume, up):
        """Cuts or mends the link of one volume only."""
        rule = f"ip -6 rule {'del' if up else 'add'} pref 7 ipproto tcp $end {self.minor(host, volume)} blackhole"
        self.on(host, f"for end in sport dport; do {rule}; done")
