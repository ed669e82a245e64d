"""How long SQLite waits for the locks of a holder that has lost its power, on qemu guests with the kernel's NFS server.

`python -m tests.bench.nfs_locks` needs what `make test-machines` needs, and takes about five minutes. The guests mount
the export as the plugin does, without a node agent, so the figures show the NFS server's delay alone.
"""

import time
from functools import partial

from tests.machines import image
from tests.machines.cluster import EXPORT, Cluster, until
from tests.machines.lab import Lab, at_once

PATIENCE = 150
MOUNTS = {"v4": "Nfsvers=4.2", "v3": "Nfsvers=3", "v3-nolock": "Nfsvers=3\nLock=False"}
"""The lines in /etc/nfsmount.conf for each mount."""
_WRITE = """
import sqlite3, sys, time
name, how = sys.argv[1:]
database = sqlite3.connect(f"/run/volstore-exports/{name}/db", timeout=3000, isolation_level=None)
database.execute("begin exclusive")
database.execute("create table if not exists rows (text)")
database.execute("insert into rows values ('row')")
if how == "commit":
    database.execute("commit")
    assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
open(f"/run/{name}.done", "w").close()
time.sleep(3000 * (how == "hold"))
"""


def serve(nas, guests):
    """The lab's server has a short lease, so this gives it the default of Linux."""
    nas.write("/etc/nfs.conf.d/lab.conf", "[nfsd]\ngrace-time = 10\nlease-time = 90\n")
    for name in MOUNTS:
        line = f"{EXPORT}-{name} 10.0.0.0/16(rw,no_root_squash,no_subtree_check)"
        nas.sh(f"mkdir -p {EXPORT}-{name}; echo '{line}' >>/etc/exports")
    nas.sh("; ".join(f"echo {guest.address} {guest.name} >>/etc/hosts" for guest in guests))
    nas.sh("systemctl restart nfs-server")


def mount(guest):
    guest.write("/root/write.py", _WRITE)
    guest.sh("systemctl start rpcbind.socket rpc-statd")  # NFS 3 needs these for its locks.
    for name, lines in MOUNTS.items():
        point = f"/run/volstore-exports/{name}"
        # If several sections of this kind set one option, mount.nfs heeds only the last of them.
        guest.write("/etc/nfsmount.conf", f'[ MountPoint "{point}" ]\n{lines}\n')
        guest.sh(f"mkdir -p {point}; mount.nfs nas:{EXPORT}-{name} {point} -o hard,retry=0")
        options = guest.sh(f"findmnt -no OPTIONS {point}")
        assert f"vers={name[1]}" in options, f"{point} has another version than was asked for: {options}"


def _write(guest, how):
    guest.sh("".join(f"setsid python3 /root/write.py {name} {how} >/run/{name}.log 2>&1 & " for name in MOUNTS))


def _done(guest):
    return {name for name in MOUNTS if f"{name}.done" in guest.sh("ls /run").split()}


def measure(holder, successor):
    """Print the seconds from the holder's power cut until the successor has committed a row."""
    _write(holder, "hold")
    until(lambda: _done(holder) == MOUNTS.keys(), "the holder has its locks")
    holder.sh("sync -f /var")
    holder.power_cut()
    began, locked = time.monotonic(), set(MOUNTS)
    _write(successor, "commit")

    def watch(seconds):
        while locked and time.monotonic() - began < seconds:
            for name in _done(successor) & locked:
                print(f"{name}: written after {time.monotonic() - began:.0f} s")
                locked.remove(name)
            time.sleep(1)

    watch(PATIENCE)
    print(f"Still locked after {PATIENCE} s, when the holder is switched on: {', '.join(locked) or 'none'}")
    at_once(holder.boot, partial(watch, 3 * PATIENCE))
    print(f"Still locked in the end: {', '.join(locked) or 'none'}")


if __name__ == "__main__":
    with Lab(image.build()) as lab:
        cluster = Cluster(lab)
        server, *hosts = at_once(cluster.nas, partial(cluster.guest, "a"), partial(cluster.guest, "b"))
        serve(server, hosts)
        at_once(*(partial(mount, host) for host in hosts))
        measure(*hosts)
