"""One qemu guest with emulated processors, 1 GiB of memory and a watchdog (i6300esb).

Python is about ten times slower in a guest than outside, so only node agents, drivers and services run there.
"""

import contextlib
import itertools
import json
import queue
import shlex
import signal
import socket
import subprocess
import threading
import time

from tests.machines.disks import Disk, copy_sparse
from tests.machines.image import DISK_BYTES

OWN_DISK_BYTES = 2**30
PATIENCE = 900
"""Seconds for a boot or a command. Only a hang takes that long, but a busy machine comes near."""

_UNNEEDED = (
    "dev-hugepages.mount sys-kernel-debug.mount sys-kernel-tracing.mount systemd-binfmt.service"
    " systemd-network-generator.service systemd-random-seed.service systemd-update-utmp.service"
    " systemd-update-utmp-runlevel.service systemd-user-sessions.service"
)
# Most of a guest's time goes into translating its code. With random addresses, qemu would translate the same library
# again for every process.
_KERNEL_WORDS = (
    "norandmaps nokaslr init_on_alloc=0 audit=0 mitigations=off cryptomgr.notests module_blacklist=cfg80211"
    " console=ttyS0 quiet systemd.show_status=1 net.ifnames=0 tsc=reliable no_timer_check"
    " apparmor=0"  # Docker would ask for AppArmor's programs, which the guests lack.
    + "".join(f" systemd.mask={unit}" for unit in _UNNEEDED.split())
)
_PROCESSOR = "qemu64,-cx16"
"""qemu 7.2 can leave garbage in the processor's flags after the instruction cmpxchg16b, which now and then makes a
guest's kernel panic in its memory allocator. The kernel does without that instruction if the processor lacks it."""
_BMC = """name "bmc"
set_working_mc 0x20
startlan 1
  addr {address} 623
  priv_limit admin
  allowed_auths_admin md5
  guid a123456789abcdefa123456789abcdef
endlan
chassis_control "sh {switch}"
user 2 true "admin" "secret" admin 10 md5
"""
_BMC_COMMANDS = "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n"
_SWITCH = """case "$*" in
  "get power") grep -q "populated 1" {cgroup}/cgroup.events && echo power:1 || echo power:0;;
  "set power 0") echo 1 > {cgroup}/cgroup.kill;;
esac
"""


class Machine:
    """`Lab.machine` makes one. Its `folder` has `console`, with the messages of the kernel and of systemd, and
    `ttyS1`, with all that the guest's programs write to that serial port."""

    def __init__(self, lab, name, number, mounts, shared_disks, model):
        self.lab, self.name, self.number = lab, name, number
        self.mounts, self.shared_disks, self.model = mounts, shared_disks, model
        self.address = f"10.0.0.{number}"
        self.folder, self.cgroup = lab.work / name, lab.cgroup / name
        self.folder.mkdir()
        (self.folder / "console").touch()
        self.cgroup.mkdir()
        self.root_disk = Disk(self, "root", DISK_BYTES, lab.image.disk_with(model.root))
        self.own_disk = Disk(self, f"own-{name}", OWN_DISK_BYTES)
        self._disks = (self.root_disk, self.own_disk)
        self.pool = None
        """Its storage for replicated volumes (pools.py), if `Replicas` has given it any."""
        self.boots = 0
        self.kernel_words = []
        """Further words for the kernel at the next boot."""
        self._qemu = self._port = self._bmc_options = None
        self._command_numbers = itertools.count(1)
        self._waiting = {}
        self._sending, self._asking = threading.Lock(), threading.Lock()

    # Power

    def boot(self, timeout=PATIENCE):
        """Switches the guest on with the disk that it had, and waits until systemd has started everything."""
        self.power_cut()
        boots = self.boots
        self._switch_on()
        self.wait_for_boot(boots, timeout)

    def _switch_on(self, *more):
        self._port, theirs = socket.socketpair()
        with theirs, (self.folder / "qemu.log").open("a") as log:
            self._qemu = self.lab.start_in_hub(
                [*self._qemu_arguments(theirs.fileno()), *self._start_disks(), *more], self.cgroup,
                stdin=subprocess.PIPE, stdout=subprocess.PIPE, stderr=log, bufsize=0, pass_fds=[theirs.fileno()],
            )  # fmt: skip
        threading.Thread(target=self._listen, args=[self._port], daemon=True).start()
        self.ask_qemu("qmp_capabilities")

    def _qemu_arguments(self, port):
        image = self.lab.image
        options = f"""-accel tcg -cpu {_PROCESSOR} -m 1024 -nodefaults -display none -qmp stdio -serial chardev:log
            -chardev file,id=log,append=on,path={self.folder}/console -kernel {image.kernel} -initrd {image.initrd}
            -chardev file,id=second,append=on,path={self.folder}/ttyS1 -serial chardev:second
            -netdev tap,id=net,ifname=tap{self.number},script=no,downscript=no
            -device virtio-net,netdev=net,romfile=,mac=02:00:00:00:00:{self.number:02x}
            -chardev socket,id=port,fd={port} -device virtio-serial -device virtserialport,chardev=port
            -device virtio-rng -device i6300esb -smp {self.lab.processors}"""
        own = f"lab_name={self.name} lab_address={self.address} lab_mounts={','.join(self.mounts)}"
        own += f" lab_root={self.model.root} lab_disk={'sda' if self.model.scsi_root else 'vda'}"
        qemu = [*self.lab.clock.wrapper(), "qemu-system-x86_64"]
        return [*qemu, *options.split(), "-append", " ".join([_KERNEL_WORDS, own, *self.kernel_words])]

    def _start_disks(self):
        """Returns qemu's arguments. The initial RAM disk finds the root disk and the mounts by their order."""
        options = ""
        for index, disk in enumerate(self.mounts.values()):
            options += f" -drive if=none,id=m{index},format=raw,readonly=on,file={disk}"
            options += f" -device virtio-blk,drive=m{index}"
        for index, disk in enumerate(self.shared_disks):
            options += f" -drive if=none,id=d{index},format=raw,file.locking=off,file={disk}"
            options += f" -device virtio-blk,drive=d{index},serial={disk.name}"
        return [*self.root_disk.switch_on(), *options.split(), *self.own_disk.switch_on()]

    def ask_qemu(self, command, **arguments):
        """The result of a command of QMP, qemu's protocol."""
        with self._asking:
            self._qemu.stdin.write(json.dumps({"execute": command, "arguments": arguments}).encode() + b"\n")
            for answer in map(json.loads, self._qemu.stdout):
                assert "error" not in answer, f"{self.name}: {command}: {answer}"
                if "return" in answer:
                    return answer["return"]
        raise RuntimeError(f"{self.name} is off: {(self.folder / 'qemu.log').read_text()}")

    def _listen(self, port):
        with port, contextlib.suppress(OSError), port.makefile("rb") as lines:
            for line in lines:
                # A reset may leave half a line, and an answer may come after its caller has given up.
                with contextlib.suppress(ValueError, KeyError):
                    number, *answer = json.loads(line)
                    if number:
                        self._waiting[number].put(answer)
                    else:
                        self.boots += 1

    def wait_for_boot(self, boots, timeout=PATIENCE):
        """For a reset from inside the guest. `boots` is the value that `self.boots` had before the reset.
        `timeout` counts by the guest's clock, because a boot also waits for the guest's own timers."""
        timeout *= self.lab.clock.slowdown
        end = time.monotonic() + timeout
        while self.boots == boots:
            if not self.is_on or time.monotonic() > end:
                raise RuntimeError(f"{self.name} didn't start: {(self.folder / 'qemu.log').read_text()}")
            time.sleep(0.1)
        self.run("systemctl is-system-running --wait; udevadm settle -t 600", timeout=timeout)

    def reboot(self, timeout=PATIENCE):
        """With an orderly shutdown."""
        boots = self.boots
        self.run("systemctl reboot --no-block &")
        self.wait_for_boot(boots, timeout)

    def power_cut(self):
        """The guest loses its page cache, and its two disks lose the writes that it hasn't flushed."""
        if self._qemu is not None:
            self._qemu.kill()
            self._qemu.wait()
            self._qemu.stdin.close()
            self._qemu.stdout.close()
        for disk in self._disks:
            disk.switch_off()

    def pause(self, paused):
        """Its clocks and its watchdog stand still meanwhile. qemu flushes the disks of a guest that it pauses."""
        self.ask_qemu("stop" if paused else "cont")

    @contextlib.contextmanager
    def stalled(self):
        """The hypervisor gives the guest no processor, while the guest's clocks go on."""
        self._qemu.send_signal(signal.SIGSTOP)
        try:
            yield
        finally:
            self._qemu.send_signal(signal.SIGCONT)

    def resets(self):
        """Counts the panics and the resets by volstore-reset.service on the guest's console."""
        console = self.console()
        return console.count("Kernel panic - not syncing: EXT4") + console.count("volstore resets this host")

    def console(self):
        return (self.folder / "console").read_text(errors="replace")

    @property
    def is_on(self):
        return self._qemu is not None and self._qemu.poll() is None

    def bmc(self):
        """Starts its IPMI controller, which can only switch it off. Returns the options for `fence_ipmilan`."""
        if self._bmc_options is None:
            address, folder = f"10.0.9.{self.number}", self.folder
            (folder / "switch").write_text(_SWITCH.format(cgroup=self.cgroup))
            (folder / "lan.conf").write_text(_BMC.format(address=address, switch=folder / "switch"))
            (folder / "bmc.emu").write_text(_BMC_COMMANDS)
            self.lab.in_hub(f"ip addr replace {address}/16 dev br0")
            simulator = f"ipmi_sim -n -c {folder}/lan.conf -f {folder}/bmc.emu -s {folder}"
            self.lab.start_in_hub([*self.lab.debian, *simulator.split()])
            self._bmc_options = f"ip={address} lanplus=1 cipher=3 username=admin password=secret"
        return self._bmc_options

    # Snapshots, as a hypervisor takes them

    def save(self, folder):
        """Stores the guest's memory and its two disks in a new folder, and leaves the guest paused."""
        self.save_disks(folder)
        self.ask_qemu("migrate-set-parameters", **{"max-bandwidth": 2**40})
        memory = shlex.quote(str(folder / "memory"))
        self.ask_qemu("migrate", uri=f"exec:cat >{memory}.new && mv {memory}.new {memory}")
        self._wait_for_migration(lambda: (folder / "memory").exists())

    def save_disks(self, folder):
        self.pause(True)
        folder.mkdir()
        for disk in self._disks:
            copy_sparse(disk.file, folder / disk.name)

    def load_disks(self, folder):
        """Switches the guest off, and gives it the disks that `save` has stored."""
        self.power_cut()
        for disk in self._disks:
            copy_sparse(folder / disk.name, disk.file)

    def load(self, folder):
        """Takes the guest back to the moment of `save`. It stays paused until `wake`."""
        self.load_disks(folder)
        self.boots += 1
        self._switch_on("-S", "-incoming", f"exec:cat {shlex.quote(str(folder / 'memory'))}")
        self._wait_for_migration(lambda: self.ask_qemu("query-status")["status"] == "paused")

    def _wait_for_migration(self, has_arrived):
        end = time.monotonic() + PATIENCE
        while (state := self.ask_qemu("query-migrate")).get("status") != "completed" or not has_arrived():
            assert state.get("status") != "failed", f"{self.name}: {state}"
            assert time.monotonic() < end, f"{self.name}: {state}"
            time.sleep(0.1)

    def wake(self):
        """Ends a pause, and corrects the guest's date."""
        self.pause(False)
        self.sh("date")  # The first command is slow, and would set a date that has passed.
        self.sh(f"date -s @{self.lab.clock.date()}")

    # Commands

    def run(self, script, *, timeout=PATIENCE):
        """Runs a script of bash as root. Standard error is in `stdout`. Several threads may call this.

        After a TimeoutError the script goes on.
        """
        number, boots, end = next(self._command_numbers), self.boots, time.monotonic() + timeout
        answers = self._waiting[number] = queue.SimpleQueue()
        with self._sending, contextlib.suppress(OSError):  # the loop below says that the guest is off
            self._port.sendall(json.dumps([number, script]).encode() + b"\n")
        try:
            while answers.empty():
                if not self.is_on or self.boots != boots:
                    raise RuntimeError(f"{self.name} is off, or was reset")
                if time.monotonic() > end:
                    raise TimeoutError(f"{self.name}: {script}")
                time.sleep(0.02)
        finally:
            del self._waiting[number]
        return subprocess.CompletedProcess(script, *answers.get())

    def sh(self, script, *, timeout=PATIENCE):
        """The output of a script whose every command must succeed."""
        done = self.run(f"set -e; {script}", timeout=timeout)
        assert done.returncode == 0, f"{self.name}: {script}: exit code {done.returncode}: {done.stdout}"
        return done.stdout

    def write(self, path, text, mode="644"):
        path = shlex.quote(str(path))
        self.sh(
            f'mkdir -p "$(dirname {path})"; printf %s {shlex.quote(text)} >{path}; chmod {mode} {path}; sync {path}'
        )

    def journal(self, lines=60):
        return self.run(f"journalctl --no-pager -n {lines}", timeout=60).stdout

    def import_busybox(self):
        """Gives podman the image `busybox`, which can't be pulled in the lab."""
        self.sh("podman image exists busybox || podman import -q /busybox.tar docker.io/library/busybox")

    # The network

    def link(self, up):
        """Pulls or plugs its cable."""
        self.lab.in_hub(f"ip link set tap{self.number} {'master br0' if up else 'nomaster'}")

    def reach(self, address, can):
        """Silently drops all that the guest sends to one address, until it boots."""
        nowhere = "lladdr 02:ff:ff:ff:ff:ff nud permanent"
        self.sh(f"ip neigh del {address} dev eth0" if can else f"ip neigh replace {address} dev eth0 {nowhere}")

    def processor_seconds(self):
        """What the guest has cost the machine so far."""
        return int((self.cgroup / "cpu.stat").read_text().split()[1]) / 1e6
