"""Guests on one bridge, 10.0.0.0/16, in the hub: a network namespace with no way out.

The addresses are those of the manual, so that its examples run as printed. Servers and iSCSI targets run in the hub,
at full speed. The machine's own network isn't changed, and all of a lab's processes are in one cgroup, so several labs
can run at once, and none outlives its test.
"""

import os
import shlex
import shutil
import subprocess
import tempfile
import time
from concurrent.futures import ThreadPoolExecutor, wait
from pathlib import Path

from tests.machines.clock import Clock
from tests.machines.machine import Machine
from tests.real_hosts.host import remove_cgroup
from tests.real_hosts.root import cache_folder

HUB, SAN = "10.0.0.1", "10.0.0.8"


def at_once(*functions):
    """Their results. Guests mostly wait for their own processor, so work on several of them goes side by side."""
    pool = ThreadPoolExecutor(len(functions))
    futures = [pool.submit(function) for function in functions]
    pool.shutdown(wait=False)  # After Ctrl-C the lab closes at once, which ends the functions that wait for its guests.
    wait(futures)
    return [future.result() for future in futures]


class Lab:
    def __init__(self, image, processors=1, slowdown=1):
        self.image = image
        self.clock = Clock(slowdown)
        self.processors = processors
        """How many processors each guest has. With two, a single guest boots faster, but three busy guests are
        slower on a machine with two cores."""
        self.work = Path(tempfile.mkdtemp(prefix="lab-", dir=cache_folder()))
        """For this lab's files; it is removed when the lab closes."""
        mounts = [line.split() for line in Path("/proc/mounts").read_text().splitlines()]
        self.cgroup = next(Path(mount[1]) for mount in mounts if mount[2] == "cgroup2") / self.work.name
        self.machines = []
        self.debian = ["chroot", f"{self.work}/.root"]
        """Put before a command in the hub, it takes the program from the guests' Debian. The program sees `work`."""
        self._started, self._targets = [], 0
        self._starter = ThreadPoolExecutor(1)
        """Debian 12's nbdkit ends when the thread that has started it ends. This thread lasts as long as the lab."""
        (self.cgroup / "hub").mkdir(parents=True)
        # If this program dies, the hub's input ends, and it kills all that the lab has started.
        hub = ["unshare", "-nm", "sh", "-c", f"echo; read never; echo 1 > {self.cgroup}/cgroup.kill"]
        self._hub = subprocess.Popen(hub, stdin=subprocess.PIPE, stdout=subprocess.PIPE, start_new_session=True)
        assert self._hub.stdout.readline(), "no network namespace could be made"
        self._inside = ["nsenter", "-t", str(self._hub.pid), "-n", "-m"]
        self.in_hub(f"""
            ip link set lo up; ip link add br0 address 02:00:00:00:00:01 type bridge; ip link set br0 up
            ip addr add {HUB}/16 dev br0; ip addr add {SAN}/16 dev br0
            sysctl -qe net.bridge.bridge-nf-call-iptables=0  # The bridge would fragment what a switch drops.
            cd {self.work}; mkdir .root .upper .work
            mount -t overlay -o lowerdir={image.root},upperdir=.upper,workdir=.work overlay .root
            for place in {self.work} {self.cgroup} /proc; do mkdir -p .root$place; mount --bind $place .root$place; done
        """)

    def close(self):
        self._hub.communicate()
        self._starter.shutdown()
        for machine in self.machines:
            machine.power_cut()
        for process in self._started:
            process.kill()
            process.wait()
        end = time.monotonic() + 60
        while "populated 1" in (self.cgroup / "cgroup.events").read_text() and time.monotonic() < end:
            time.sleep(0.05)
        remove_cgroup(self.cgroup)
        shutil.rmtree(self.work)

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.close()

    # The hub

    def _entering(self, cgroup):
        return ["sh", "-ec", f'echo $$ > {cgroup}/cgroup.procs; exec "$@"', "-", *self._inside]

    def run_in_hub(self, script, input="", env=None, timeout=600):
        """Standard error is in `stdout`. What the script leaves running is killed when the lab closes."""
        return subprocess.run(
            [*self._entering(self.cgroup / "hub"), "bash", "-ec", script], input=input, env=env, timeout=timeout,
            stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True,
        )  # fmt: skip

    def in_hub(self, script, **more):
        """The output of a script whose every command must succeed."""
        done = self.run_in_hub(script, **more)
        assert done.returncode == 0, f"{script}: exit code {done.returncode}: {done.stdout}"
        return done.stdout

    def start_in_hub(self, arguments, cgroup=None, **more):
        """The process is killed when the lab closes."""
        entering = self._entering(cgroup or self.cgroup / "hub")
        command = [*entering, *map(os.fspath, arguments)]
        process = self._starter.submit(subprocess.Popen, command, start_new_session=True, **more).result()
        self._started.append(process)
        return process

    # Storage

    def tgtadm(self, arguments):
        return self.in_hub(f"{shlex.join(self.debian)} tgtadm --lld iscsi {arguments}")

    def lun(self, name, size=2**30):
        """An empty disk, served by tgt at SAN as LUN 1 of iqn.2026-01.test.lab:NAME. Returns the target's number."""
        if not self._targets:
            self.start_in_hub([*self.debian, "tgtd", "-f", "--iscsi", f"portal={SAN}:3260"], stderr=subprocess.DEVNULL)
            asking = f"{shlex.join(self.debian)} tgtadm --lld iscsi -m sys -o show"
            self.in_hub(f"for try in $(seq 600); do {asking} && break; sleep 0.1; done")
        self._targets += 1
        target = self._targets
        self.tgtadm(f"-m target -o new -t {target} -T iqn.2026-01.test.lab:{name}")
        self.tgtadm(f"-m logicalunit -o new -t {target} -l 1 -b {self.disk(f'{name}.lun', size)}")
        self.tgtadm(f"-m target -o bind -t {target} -I ALL")
        return target

    def disk(self, name, size=2**30):
        """An empty file, for the `shared_disks` of `machine`."""
        file = self.work / name
        with file.open("xb") as opened:
            opened.truncate(size)
        return file

    # Guests

    def machine(self, name, number, mounts, shared_disks, model):
        """A guest at 10.0.0.NUMBER (9 to 254), which is still off. `model` describes its root disk and its own disk.

        `mounts` is {place in the guest: file with an ext4}, and they are read-only. `shared_disks` are files that
        several guests may have at once, each as /dev/disk/by-id/virtio-FILENAME. Like a SAN, those disks lose nothing
        when a guest loses power.
        """
        machine = Machine(self, name, number, mounts, shared_disks, model)
        self.machines.append(machine)
        self.in_hub(f"ip tuntap add tap{number} mode tap; ip link set tap{number} master br0 up")
        return machine
