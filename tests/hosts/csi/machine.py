"""A host with mounts, loop devices and boots of its own, whose power can be cut."""

import signal
import subprocess
import sys
import threading
from pathlib import Path

import msgspec

from tests import chance
from tests.forked import Program
from tests.hosts.csi.fleet import Fleet, Host
from tests.hosts.csi.world import PLUGIN, loops_below
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.linux.mounts import mountinfo
from volstore.linux.mounts.mountinfo import MountTable

_BOOT = """
mount --bind "$1" "$2" && mount --bind "$3" /proc/sys/kernel/random/boot_id && echo booted && exec sleep infinity
"""


class Machine(Host):
    """Processes run in a mount namespace, which ends with the power. The storage has a path of its own there, so that
    each machine has its own loop devices for one disk."""

    def __init__(self, fleet: Fleet, name: str) -> None:
        super().__init__(fleet, name)
        self._kernel: subprocess.Popen[str] | None = None
        self._switch = threading.Lock()
        """Held while something starts here, or all ends."""
        self._storage = self.root / "storage"
        self._storage.mkdir()
        self.driver_settings = msgspec.structs.replace(self.driver_settings, root=str(self._storage))

    # Power.

    def boot(self) -> None:
        boot_id = self.root / "boot_id"
        boot_id.write_text(f"{chance.some_uuid()}\n")
        command = ["unshare", "--mount", "--propagation", "private", "sh", "-c", _BOOT, "boot"]
        places = [self.fleet.driver_settings.root, str(self._storage), str(boot_id)]
        with self._switch:
            # In a session of its own: Ctrl-C goes to the machine's parent, which switches it off.
            self._kernel = subprocess.Popen(
                [*command, *places], stdout=subprocess.PIPE, text=True, start_new_session=True
            )
            assert self._kernel.stdout is not None
            with self._kernel.stdout as said:
                assert said.readline() == "booted\n"
            self.start()

    def cut_power(self) -> None:
        """All its processes and mounts vanish at once."""
        with self._switch:
            for process in (self.agent, self.driver, self._kernel):
                if process is self._kernel:
                    loops = self.loops(leaving=False)
                if process is not None and process.poll() is None:
                    process.kill()
                    process.wait()
            self._kernel = None
        for device in loops:
            subprocess.run(["losetup", "--detach", device], check=True)

    def start_what_ended(self) -> None:
        with self._switch:
            if self.is_on and self.driver is not None and self.driver.poll() is not None:
                self.start_driver()
            if self.is_on and self.agent is not None and self.agent.poll() is not None:
                self.start_agent()

    @property
    def is_on(self) -> bool:
        return self._kernel is not None

    def process(self, program: Program, argument: str, output: int = 2) -> subprocess.Popen[bytes]:
        assert self._kernel is not None
        into = ["nsenter", f"--mount=/proc/{self._kernel.pid}/ns/mnt", f"--wdns={Path.cwd()}"]
        command = [*into, sys.executable, "-m", program.module, argument]
        return subprocess.Popen(command, stdout=output, stderr=output, start_new_session=True)

    # What is here.

    def table(self) -> MountTable:
        if self._kernel is None:
            return MountTable([])
        return mountinfo.parse(Path(f"/proc/{self._kernel.pid}/mountinfo").read_bytes())

    def inside(self, path: Path) -> Path:
        """The path of a file here, as this process reaches it."""
        assert self._kernel is not None
        return Path(f"/proc/{self._kernel.pid}/root{path}")

    def loops(self, *, leaving: bool = True) -> list[str]:
        if self._kernel is None:
            return []
        # Only here have their files the path that they were attached by.
        return loops_below(self.root, "nsenter", f"--mount=/proc/{self._kernel.pid}/ns/mnt", leaving=leaving)

    def target_mounts(self) -> list[str]:
        return [point for point in super().target_mounts() if point != str(self._storage)]

    def leftovers(self) -> list[str]:
        return super().leftovers() + self.loops()

    def close(self) -> None:
        for process in (self.agent, self.driver):
            if process is not None and process.poll() is None:
                process.send_signal(signal.SIGCONT)
        self.cut_power()
        super().close()

    def has(self, volume: str) -> bool:
        """Whether anybody here can read or write the volume."""
        return bool(self.table().below(self.paths.volume(VolumeKey(PLUGIN, volume))))
