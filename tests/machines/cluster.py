"""volstore in a lab, set up as the manual does it: one secured server in the hub, and nodes in guests.

A boot and a set-up take a guest minutes. So each is done once for each version of the code, in a lab of its own, and
the guests are saved with their memory. Every scenario then gets a copy of those guests, which runs within seconds.
"""

import json
import shlex
import shutil
import subprocess
import sys
import time
from functools import partial
from pathlib import Path

from tests.machines import program
from tests.machines.cache import cached
from tests.machines.disks import USUAL, Model, copy_sparse
from tests.machines.lab import HUB, SAN, Lab, at_once
from tests.real_hosts.root import PATH

NAS = "10.0.0.9"
"""Guests also know it by the name `nas`."""
EXPORT = "/export/volumes"


def until(condition, what, seconds=600):
    """The first true value of `condition()`. It asks seldom, as each question takes processor time from the guests."""
    end = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(1)
    return found


class Cluster:
    """The server is s1, at HUB. All nodes have the empty disks /dev/disk/by-id/virtio-shared0 to 2.

    The cluster begins as the function `set_up(cluster)` has left it. That function must be in a helper, not in a file
    of tests, and may change only the guests, the shared disks and the server, because nothing else is saved. With
    `new_guests`, each guest really boots, and so has a machine ID that no other cluster has seen.
    """

    def __init__(self, lab, set_up=None, *, new_guests=False):
        self.lab, self._new_guests = lab, new_guests
        self.folder = lab.work / "s1"
        """The server's files, such as `volstore.toml` and `volstore.log`."""
        self.shared_disks = _shared_disks(lab)
        self._guests, self._joined = {}, set()
        if set_up is None:
            self.start_server()
        else:
            self._load(_prepared(lab, f"{set_up.__module__}.{set_up.__name__}", partial(_save_cluster, set_up)))
        self.join_token = self.api("PUT", "/v1/join/token", {"Role": "node", "TTL": "24h"})["Token"]

    # Prepared clusters

    def save(self, folder):
        """The server ends first, so that no guest is saved while it waits for an answer that will never come."""
        self.kill_server()
        for guest in self._guests.values():
            guest.pause(True)
        at_once(*(partial(guest.save, folder / name) for name, guest in self._guests.items()))
        for disk in self.shared_disks:
            copy_sparse(disk, folder / disk.name)
        shutil.copytree(self.folder, folder / "s1")
        models = {name: guest.model for name, guest in self._guests.items()}
        notes = {"folder": str(self.folder), "models": models, "joined": sorted(self._joined)}
        (folder / "notes.json").write_text(json.dumps(notes))

    def _load(self, folder):
        notes = json.loads((folder / "notes.json").read_text())
        shutil.copytree(folder / "s1", self.folder)
        for settings in (self.folder / "volstore.toml", *self.folder.glob("volstore/contexts*")):
            settings.write_text(settings.read_text().replace(notes["folder"], str(self.folder)))
        for disk in self.shared_disks:
            copy_sparse(folder / disk.name, disk)
        self._joined = set(map(tuple, notes["joined"]))
        for name, model in notes["models"].items():
            self._guests[name] = _machine(self.lab, name, self.shared_disks, Model(*model))
        at_once(*(partial(guest.load, folder / name) for name, guest in self._guests.items()))
        self.start_server()
        at_once(*(guest.wake for guest in self._guests.values()))

    # The server

    def _environment(self):
        own = {"HOME": str(self.lab.work), "XDG_CONFIG_HOME": str(self.folder), "PYTHONPATH": str(program.source())}
        return {"PATH": f"{Path(sys.executable).parent}:{PATH}", **own}

    def run(self, script, **more):
        """A script in the hub, where `volstore` is fast and has a management token. Standard error is in `stdout`."""
        return self.lab.run_in_hub(f"cd {self.lab.work}; {script}", env=self._environment(), **more)

    def sh(self, script, **more):
        """The output of a script in the hub whose every command must succeed."""
        return self.lab.in_hub(f"cd {self.lab.work}; {script}", env=self._environment(), **more)

    def api(self, method, path, body=None):
        curl = f"curl -sS --fail-with-body --cacert {self.folder}/ca.pem -X {method}"
        curl += f' -H "X-Nomad-Token: $(cat {self.folder}/admin-token)"'
        curl += "" if body is None else " --data-binary @-"
        answer = self.sh(f"{curl} {shlex.quote(f'https://{HUB}:4646{path}')}", input=json.dumps(body))
        return json.loads(answer or "null")

    def start_server(self):
        return self.sh(f"volstore setup server --dir {self.folder} --name s1 --host {HUB}")

    def kill_server(self):
        self.sh(f"pid=$(cat {self.folder}/volstore.pid); kill -9 $pid")
        until(lambda: self.run("ss -Hltn sport = :4646").stdout == "", "the server has ended")

    # Guests

    def guest(self, name, model=USUAL):
        """The guest of this name, switched on, with volstore installed. The first call chooses its disks' model.

        `a` is at 10.0.0.11, `b` at 10.0.0.12, and so on to `z`. /opt/source in the guest is this checkout. The
        empty disk /dev/disk/by-id/virtio-own-NAME belongs to this guest alone.
        """
        if name not in self._guests:
            guest = _machine(self.lab, name, self.shared_disks, model)
            if self._new_guests:
                _install(guest)
            else:
                kind = "-".join(map(str, ("guest", name, *model)))
                guest.load(_prepared(self.lab, kind, partial(_save_guest, name, model)) / name)
                guest.wake()
            self._guests[name] = guest
        if not self._guests[name].is_on:
            self._guests[name].boot()
        return self._guests[name]

    def has_joined(self, name):
        return (name, "") in self._joined

    def node(self, name, options=""):
        """The guest of this name, after `volstore setup node OPTIONS`. The same options aren't given twice."""
        guest = self.guest(name)
        if (name, options) not in self._joined:
            guest.sh(f"volstore setup node --join {self.join_token} {options}")
            guest.sh("sync")  # a scenario may cut the power at once
            self._joined |= {(name, options), (name, "")}
        return guest

    def nodes(self, options="", names="ab"):
        return at_once(*(partial(self.node, name, options) for name in names))

    def nas(self):
        """A guest whose kernel serves EXPORT with NFS 3 and 4."""
        return self.guest("nas")

    def give_fence_device(self, guest):
        patience = "--status-timeout 90s --off-timeout 2m"  # a fence agent is slow to start in a guest
        self.sh(f"volstore node fence-device set {guest.name} fence_ipmilan {guest.bmc()} {patience}")

    def log_in(self, guest, lun):
        """Connects a guest to a disk of `Lab.lun`, until its next boot. Returns the path of the device."""
        target = f"iqn.2026-01.test.lab:{lun}"
        device = f"/dev/disk/by-path/ip-{SAN}:3260-iscsi-{target}-lun-1"
        guest.sh(f"iscsiadm -m discovery -t st -p {SAN}; iscsiadm -m node -T {target} -l; udevadm wait -t 600 {device}")
        return device


def nfs_nodes(cluster):
    """The nodes a and b, with the NAS's export."""
    at_once(*(partial(cluster.guest, name) for name in ("nas", "a", "b")))
    return cluster.nodes(f"--nfs nas:{EXPORT}")


def _shared_disks(lab):
    return [lab.disk(f"shared{number}", 4 * 2**30) for number in range(3)]


def _machine(lab, name, shared_disks, model):
    if name == "nas":
        return lab.machine(name, 9, {}, (), model)
    return lab.machine(name, 11 + ord(name) - ord("a"), program.disks(), shared_disks, model)


def _install(guest):
    guest.boot()
    if guest.name == "nas":
        guest.write("/etc/exports", f"{EXPORT} 10.0.0.0/16(rw,no_root_squash,no_subtree_check)\n")
        # After its start, an NFS server refuses to open files until its old clients have had time to come back.
        guest.write("/etc/nfs.conf.d/lab.conf", "[nfsd]\ngrace-time = 10\nlease-time = 30\n")
        guest.sh(f"mkdir -p {EXPORT}; systemctl enable --now rpcbind.socket nfs-server; sync")
    else:
        guest.sh(program.INSTALL)


def _prepared(like, name, save):
    """The folder that `save(lab, folder)` has filled, in a lab like this one."""

    def fill(folder):
        with Lab(like.image, like.processors) as lab:
            save(lab, folder)

    # A guest's memory fits only the very disks that it had, so their dates count. The week keeps certificates young.
    disks = [(disk, disk.stat().st_mtime) for disk in (like.image.disk, *program.disks().values())]
    version = (disks, like.processors, subprocess.check_output(["qemu-img", "--version"]), time.strftime("%G-%V"))
    return cached(name, version, fill)


def _save_guest(name, model, lab, folder):
    guest = _machine(lab, name, _shared_disks(lab), model)
    _install(guest)
    guest.save(folder / name)


def _save_cluster(set_up, lab, folder):
    cluster = Cluster(lab)
    set_up(cluster)
    cluster.save(folder)
