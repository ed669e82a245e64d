"""The cluster with which a year begins: the last release on three guests, each of which is a server and a node.

The hosts a and c have a pool file, and b has a spare disk. PostgreSQL runs in Docker on a or b,
with its tables on the volume `pg` and its log on the volume `wal`. All hosts wait for the ledger.
"""

import json
import re
import shlex
import subprocess
import time
from functools import partial
from pathlib import Path

from tests.invitations import on_a_terminal, with_tokens
from tests.machines import ledger, package, pools, program, replicas, three_hosts
from tests.machines.cache import cached
from tests.machines.disks import USUAL
from tests.machines.lab import Lab, at_once
from tests.machines.pools import PoolFile, SpareDisk
from tests.machines.three_hosts import DATA, IMAGE, SHARED_DISK
from tests.process.builds import PREVIOUS_RELEASE, RELEASES

SERVICES = {"pg": ("pg", "wal"), "ledger": ("ledger",)}
"""The volumes of each service. The holder has each volume at /srv/NAME."""
HOSTS_OF = {"pg": "ab", "ledger": "abc"}
SLOWDOWN = 3
"""See clock.py."""


def arguments_of(service, version=1):
    """For `volstore run`. The image of the database has the versions 1 and 2."""
    if service == "ledger":
        return f"--address {replicas.ADDRESS}/16 ledger /srv/ledger -- {replicas.LEDGER} write"
    named = "--hostname pg --add-host pg:127.0.0.1"
    container = f"docker run --rm --network host {named} -v /srv/pg:{DATA} -v /srv/wal:/wal {IMAGE}:{version}"
    return f"--address {three_hosts.ADDRESS}/16 --stop-signal INT --volume wal:/srv/wal pg /srv/pg -- {container}"


def install(host, file):
    package.copy(host, file, "/run/volstore.deb")
    host.sh("dpkg -i /run/volstore.deb; rm /run/volstore.deb; sync -f /opt")


def load(lab):
    """Returns the running guests by their names. The set-up is done once, as it doesn't use this checkout's product."""
    disks = [(disk, disk.stat().st_mtime) for disk in (lab.image.disk, *program.other_disks().values())]
    recipe = [Path(file).read_text() for file in (__file__, ledger.__file__, pools.__file__, three_hosts.__file__)]
    version = recipe, replicas.UNIT, disks, subprocess.check_output(["qemu-img", "--version"]), time.strftime("%G-%V")
    folder, hosts = cached("year", version, partial(_prepare, lab.image)), _guests(lab)
    at_once(*(partial(host.load, folder / name) for name, host in hosts.items()))
    at_once(*(host.wake for host in hosts.values()))
    return hosts


def _guests(lab):
    shared = [lab.disk("shared0"), lab.disk("shared1")]
    hosts = {name: lab.machine(name, 11 + at, program.other_disks(), shared, USUAL) for at, name in enumerate("abc")}
    for name, host in hosts.items():
        host.pool = SpareDisk(host) if name == "b" else PoolFile(host)
    return hosts


def _prepare(image, folder):
    with Lab(image, slowdown=SLOWDOWN) as lab:
        hosts = _guests(lab)
        for step in (_install_release, _make_cluster, _make_database, _start_services):
            step(*hosts.values())
        at_once(*(partial(host.sh, "sync") for host in hosts.values()))
        at_once(*(partial(host.save, folder / name) for name, host in hosts.items()))


def prepare_host(host, file):
    """Boots a host with empty disks, and installs the package `file`."""
    host.boot()
    host.pool.make()
    host.write("/etc/systemd/system/volstore.service.d/lab.conf", three_hosts.PATIENT_SERVER)
    host.write(replicas.LEDGER.split()[-1], Path(ledger.__file__).read_text())
    # Docker's own network would cost each boot many seconds.
    host.write("/etc/docker/daemon.json", '{"bridge": "none", "iptables": false, "ip6tables": false}')
    host.sh("ln -s /opt/restic/restic /usr/local/bin/")
    install(host, file)


def storage_of(host):
    """The options for `volstore setup`."""
    return f"--replicated {'vg0' if host.name == 'b' else '640MiB'}"


def _install_release(*hosts):
    (version,) = (one.version for one in RELEASES if one.commit == PREVIOUS_RELEASE)
    at_once(*(partial(prepare_host, host, package.of_release(PREVIOUS_RELEASE, version)) for host in hosts))


def _make_cluster(a, b, c):
    def add_node(host):
        host.sh(f"volstore setup node --join {tokens['node']} {storage_of(host)}")

    tokens = dict(
        re.findall(
            r"setup (server|node) --join (\S+)",
            with_tokens(a.sh(on_a_terminal(f"volstore setup server --host {a.address}"))),
        )
    )
    for host in (b, c):
        host.sh(f"volstore setup server --join {tokens['server']}")
    at_once(*(partial(add_node, host) for host in (a, b, c)))
    for volume, names in (("pg", "a,b"), ("wal", "a,b"), ("ledger", "b,c")):
        c.sh(f"volstore volume create {volume} --class replicated --size 64MiB --hosts {names}")


def _make_database(a, b, c):
    three_hosts.pack_database(a.lab, a.shared_disks[0])
    at_once(*(partial(host.sh, "systemctl start docker") for host in (a, b)))
    change = shlex.quote(f"CMD {json.dumps(['/bin/sh', '-ec', three_hosts.START])}")
    a.sh(f"for version in 1 2; do docker import -c {change} /busybox.tar pg:$version; done")
    unpacking = f"cd /mnt/pg; tar -xf {SHARED_DISK}; mv pg_wal /mnt/wal/; chmod 755 /mnt/wal; ln -s /wal/pg_wal"
    a.sh(f"volstore run --volume wal:/mnt/wal pg /mnt/pg -- sh -ec '{unpacking}'")
    a.sh(three_hosts.SAVE_IMAGES)
    b.sh(three_hosts.LOAD_IMAGES)


def _start_services(*hosts):
    """The units are handwritten, and the first month replaces them."""

    def on(host):
        services = [service for service, names in HOSTS_OF.items() if host.name in names]
        for service in services:
            unit = replicas.UNIT.replace(arguments_of("ledger"), arguments_of(service))
            engine = "Wants=docker.service\nAfter=docker.service\n" * (service == "pg")
            host.write(f"/etc/systemd/system/{service}.service", f"{unit}[Unit]\nAfter=volstore.service\n{engine}")
        host.sh(f"systemctl enable --now {' '.join(services)}")

    at_once(*(partial(on, host) for host in hosts))
