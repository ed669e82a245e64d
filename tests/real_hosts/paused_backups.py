"""Gives a lab's hosts restic and a backup target, and lets a test stop a backup in one of its passes."""

import contextlib
import os
import re
import shutil
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor

import pytest

from tests.hosts.plugins.dir import bank
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import until

_PASSWORD = "the password of the lab's target"
IS_PAUSING = "grep -qs . /sys/fs/cgroup/volstore-pause-*-guard/cgroup.procs"
# A pass over a volume waits for as long as the script /run/stop-if succeeds.
_RESTIC = """#!/bin/sh
case "$1 $(pwd)" in "backup /var/lib/volstore/csi/"*)
    while sh /run/stop-if 2>/dev/null; do touch /run/stopped; sleep 0.1; done
esac
exec /usr/local/lib/restic "$@"
"""


def recipe(page, heading):
    """The first block of shell commands under a heading of a page of the manual."""
    section = (CHECKOUT / "docs" / page).read_text().split(f"# {heading}\n")[1]
    return re.search(r"^```sh\n(.*?)^```$", section, re.M | re.S)[1]


class Backups:
    def __init__(self, lab, hosts):
        if (program := shutil.which("restic")) is None:
            pytest.skip("there is no restic")
        self.lab, self.hosts, self._target = lab, hosts, lab.shared / ".target"
        self._target.mkdir()
        for host in hosts:
            shutil.copy(program, f"/proc/{host.pid}/root/usr/local/lib/restic")
            host.write("/usr/local/bin/restic", _RESTIC, "755")

        def have_restic():
            nodes = (lab.api("GET", f"/v1/node/{node['ID']}") for node in lab.api("GET", "/v1/nodes"))
            return all(node["Attributes"]["volstore.restic"] != "none" for node in nodes)

        until(have_restic, "the nodes have found restic")
        (lab.directory / "password").write_text(_PASSWORD)
        lab.volstore("volume", "backup", "setup", "/srv/shared/.target", "--new", "--password-file", "password")
        lab.volstore("volume", "backup", "schedule", "--off")

    def allow_pause(self, volume, seconds):
        self.lab.volstore("volume", "backup", "schedule", volume, "--pause", f"{seconds}s")

    def _newest(self, volume):
        return self.lab.api("GET", f"/v1/volumes/backups?volume_id={volume}")[-1]

    def make(self, volume):
        """Returns "" for a backup of one moment, and otherwise what the command has said."""
        said = self.lab.in_hub(f"{sys.executable} -m volstore volume backup create {volume} 2>&1")
        return "" if self._newest(volume)["State"] == "good" else said

    def is_sound(self, volume):
        """Whether the bank in the volume's newest backup is whole."""
        backup, restored = self._newest(volume), self.lab.directory / "restored"
        shutil.rmtree(restored, ignore_errors=True)
        repository = ("--no-cache", "--no-lock", "--repo", self._target / backup["Folder"])
        subprocess.run(
            ["restic", *repository, "restore", backup["ID"], "--target", restored],
            env=os.environ | {"RESTIC_PASSWORD": _PASSWORD}, check=True, capture_output=True, timeout=120,
        )  # fmt: skip
        return bank.is_sound(restored / "db")

    @contextlib.contextmanager
    def stopped(self, volume, condition="true"):
        """Begin a backup, and keep it during the block in the first pass in which the shell's condition holds. Yields
        the host, and the future of `make`."""

        def stopped_host():
            assert not making.done(), making.result()
            return next((host for host in self.hosts if not host.run("test -e /run/stopped").returncode), None)

        for host in self.hosts:
            host.sh("rm -f /run/stopped")
            host.write("/run/stop-if", condition)
        with ThreadPoolExecutor(1) as pool:
            making = pool.submit(self.make, volume)
            try:
                yield until(stopped_host, "the backup has stopped", 120), making
            finally:
                for host in self.hosts:
                    host.sh("rm /run/stop-if")
