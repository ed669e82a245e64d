"""How long SQLite waits for the locks of a holder that has lost its power, on qemu guests with the kernel's NFS server.

`python -m tests.bench.nfs_locks` needs what `make test-machines` needs, and takes about a quarter of an hour. The
delays come from the server's timers, so the guests' slowness adds little to them.
"""

from __future__ import annotations

import time
from functools import partial

from tests.machines import image
from tests.machines.cluster import EXPORT, Cluster, until
from tests.machines.lab import Lab, at_once

PATIENCE = 300
MOUNTS = {"v4": "Nfsvers=4.2", "v3": "Nfsvers=3", "v3-nolock": "Nfsvers=3\nLock=False"}
"""The lines in /etc/nfsmount.conf for each plugin."""
_WRITE = """
import sqlite3, sys, time
database = sqlite3.connect(sys.argv[1], timeout=3000, isolation_level=None)
database.execute("begin exclusive")
database.execute("create table if not exists rows (text)")
database.execute("insert into rows values ('row')")
if sys.argv[2] == "commit":
    database.execute("commit")
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
open(f"/run/{sys.argv[1].split('/')[2]}.done", "w").close()
time.sleep(3000 * (sys.argv[2] == "hold"))
"""


def prepare(cluster, hosts="ab"):
    nas, *guests = at_once(cluster.nas, *(partial(cluster.guest, name) for name in hosts))
    nas.sh("; ".join(f"echo {guest.address} {guest.name} >>/etc/hosts" for guest in guests))
    for name in MOUNTS:
        line = f"{EXPORT}-{name} 10.0.0.0/16(rw,no_root_squash,no_subtree_check)"
        nas.sh(f"mkdir -p {EXPORT}-{name}; echo '{line}' >>/etc/exports; exportfs -r")
    sections = (f'[ MountPoint "/run/volstore-exports/{name}" ]\n{lines}\n' for name, lines in MOUNTS.items())
    settings = "".join(sections)
    for guest in guests:
        guest.write("/etc/nfsmount.conf", settings)
        guest.write("/root/write.py", _WRITE)
    cluster.nodes(" ".join(f"--nfs {name}=nas:{EXPORT}-{name}" for name in MOUNTS), hosts)
    for name in MOUNTS:
        cluster.sh(f"volstore volume create {name} --class {name}")
    print(guests[0].sh("findmnt -rno TARGET,OPTIONS -t nfs,nfs4"))


def measure(cluster, lease, names, hosts="ab"):
    """Print the seconds from the power cut of the first host until the second host has committed a row."""
    nas, a, b = cluster.nas(), *map(cluster.guest, hosts)
    nas.write("/etc/nfs.conf.d/lab.conf", f"[nfsd]\ngrace-time = 10\nlease-time = {lease}\n")
    nas.sh("systemctl restart nfs-server")

    def write(guest, name, how):
        guest.sh(f"rm -f /run/{name}.done; systemd-run -q python3 /root/write.py /srv/{name}/db {how}")

    def is_done(guest, name):
        return guest.run(f"test -e /run/{name}.done").returncode == 0

    for name in names:
        a.sh(f"volstore mount {name} /srv/{name}")
        write(a, name, "hold")
        until(partial(is_done, a, name), "the holder has its lock")
    a.sh("sync")
    a.power_cut()
    began = time.monotonic()
    until(lambda: cluster.run(f"volstore node fence --yes --force {a.name}").returncode == 0, "the node is fenced")

    def take_over(name):
        b.sh(f"volstore mount {name} /srv/{name}")
        mounted = time.monotonic() - began
        write(b, name, "commit")
        while not is_done(b, name) and time.monotonic() - began < PATIENCE:
            time.sleep(1)
        ended = "written" if is_done(b, name) else "still locked"
        print(f"{name}, lease {lease} s: mounted after {mounted:.0f} s, {ended} after {time.monotonic() - began:.0f} s")

    at_once(*(partial(take_over, name) for name in names))
    locked = [name for name in names if not is_done(b, name)]
    a.boot()
    for name in locked:
        until(partial(is_done, b, name), "the boot of the dead host has freed its lock")
        print(f"{name}: written once the dead host had booted, after {time.monotonic() - began:.0f} s")
    until(lambda: cluster.run(f"volstore node fence --off {a.name}").returncode == 0, "the fence has ended")
    for name in names:
        b.sh(f"volstore unmount {name}")


if __name__ == "__main__":
    with Lab(image.build()) as lab:
        cluster = Cluster(lab)
        prepare(cluster)
        measure(cluster, 90, list(MOUNTS))
        measure(cluster, 20, ["v4"])
