"""volstore in a lab, set up as the README does it: one secured server in the hub, and nodes in guests."""

from __future__ import annotations

import compileall
import json
import os
import re
import shlex
import shutil
import sys
import time
from functools import partial
from pathlib import Path

from tests.hosts.host import CHECKOUT
from tests.hosts.root import PATH
from tests.machines.lab import HUB, SAN, at_once

NAS = "10.0.0.9"
"""Guests also know it by the name `nas`."""
EXPORT = "/export/volumes"
OWN_DISK_BYTES = 2**30

_LIBRARIES = [Path(path) for path in sys.path if Path(path).is_dir() and any(Path(path).glob("*.dist-info"))]
_PROGRAM = {
    CHECKOUT: "/opt/source",
    **{path: f"/opt/libraries/{number}" for number, path in enumerate(_LIBRARIES)},
}
_DRIVERS = {Path(folder): "/opt/drivers" for folder in [os.environ.get("LAB_DRIVERS")] if folder}
"""A folder with CSI drivers that were built elsewhere."""
_RESTIC = {Path(program).resolve().parent: "/opt/restic" for program in [shutil.which("restic")] if program}
"""The guests' Debian has too old a restic. This machine's is linked statically."""
_COMMAND = """#!/opt/volstore/bin/python
import sys
from volstore.cli import main
if sys.argv[1:2] == ["setup"]:  # on a busy machine, a guest's services need longer to start than setup waits for them
    from volstore.setup import services
    services.WAIT_SECONDS = 800
sys.exit(main())
"""
# What `pip install` would leave, without copying the libraries into each guest.
_INSTALL = f"""
mkdir -p /opt/volstore/bin /opt/volstore/lib/python3.11/site-packages; cd /opt/volstore
printf 'home = /usr/bin\\ninclude-system-site-packages = false\\n' > pyvenv.cfg
printf '%s\\n' {" ".join(_PROGRAM.values())} > lib/python3.11/site-packages/lab.pth
printf %s {shlex.quote(_COMMAND)} > bin/volstore
chmod 755 bin/volstore; ln -s /usr/bin/python3 bin/python; ln -s /opt/volstore/bin/volstore /usr/local/bin/; sync
"""


def until(condition, what, seconds=600):
    """The first true value of `condition()`. It asks seldom, as each question takes processor time from the guests."""
    end = time.monotonic() + seconds
    while not (found := condition()):
        assert time.monotonic() < end, f"not within {seconds} s: {what}"
        time.sleep(1)
    return found


class Cluster:
    """The server is s1, at HUB. The nodes `a` and `b` both have the empty disks /dev/disk/by-id/virtio-shared0 to 2."""

    def __init__(self, lab):
        self.lab = lab
        self.folder = lab.work / "s1"
        """The server's files, such as `volstore.toml` and `volstore.log`."""
        self.shared_disks = [lab.disk(f"shared{number}", 4 * 2**30) for number in range(3)]
        self._guests, self._joined = {}, set()
        for package in ("volstore", "cluster"):
            compileall.compile_dir(CHECKOUT / package, quiet=1)  # a guest can't write there, and compiles slowly
        printed = self.start_server()
        self.join_token = re.search(r"setup node --join (\S+)", printed)[1]

    # The server

    def _environment(self):
        own = {"HOME": str(self.lab.work), "XDG_CONFIG_HOME": str(self.folder), "PYTHONPATH": str(CHECKOUT)}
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
        until(lambda: self.run(f"ss -Hltn src {HUB}:4646").stdout == "", "the server has ended")

    # Guests

    def guest(self, name):
        """The guest of this name, switched on, with volstore installed. The first call boots it.

        `a` is at 10.0.0.11, `b` at 10.0.0.12, and so on to `z`. /opt/source in the guest is this checkout. The
        empty disk /dev/disk/by-id/virtio-own-NAME belongs to this guest alone.
        """
        if name not in self._guests:
            number = 11 + ord(name) - ord("a")
            disks = [*self.shared_disks, self.lab.disk(f"own-{name}", OWN_DISK_BYTES)]
            guest = self.lab.machine(name, number, _PROGRAM | _DRIVERS | _RESTIC, disks)
            guest.sh(_INSTALL)
            self._guests[name] = guest
        return _switched_on(self._guests[name])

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
        """A guest whose kernel serves EXPORT with NFS 3 and 4. The first call boots it."""
        if "nas" not in self._guests:
            guest = self._guests["nas"] = self.lab.machine("nas", 9)
            guest.write("/etc/exports", f"{EXPORT} 10.0.0.0/16(rw,no_root_squash,no_subtree_check)\n")
            # After its start, an NFS server refuses to open files until its old clients have had time to come back.
            guest.write("/etc/nfs.conf.d/lab.conf", "[nfsd]\ngrace-time = 10\nlease-time = 30\n")
            guest.sh(f"mkdir -p {EXPORT}; systemctl enable --now rpcbind.socket nfs-server; sync")
        return _switched_on(self._guests["nas"])

    def give_fence_device(self, guest):
        patience = "--status-timeout 90s --off-timeout 2m"  # a fence agent is slow to start in a guest
        self.sh(f"volstore node fence-device set {guest.name} fence_ipmilan {guest.bmc()} {patience}")

    def log_in(self, guest, lun):
        """Connects a guest to a disk of `Lab.lun`, until its next boot. Returns the path of the device."""
        target = f"iqn.2026-01.test.lab:{lun}"
        device = f"/dev/disk/by-path/ip-{SAN}:3260-iscsi-{target}-lun-1"
        guest.sh(f"iscsiadm -m discovery -t st -p {SAN}; iscsiadm -m node -T {target} -l; udevadm wait -t 600 {device}")
        return device


def _switched_on(guest):
    if not guest.is_on:
        guest.boot()
    return guest
