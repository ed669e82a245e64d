"""A throw-away host: systemd as PID 1 of its own namespaces, on an overlay of the lab's root.

Its /dev has a few harmless nodes; /proc/sys and /sys are read-only. Its engines make no bridge, touch no iptables, and
pull nothing. Binds and /var/lib/volstore lie on the machine's own file system: never remount them without `bind`, and
never freeze or shut down their file system.
"""

import contextlib
import os
import shlex
import signal
import stat
import subprocess
import sys
import time
import uuid
from pathlib import Path

from tests.real_hosts.root import PATH, PYTHON, SUITE
from volstore import shipped

CHECKOUT = Path(__file__).parents[2]
LIBRARIES = [Path(path) for path in sys.path if Path(path).is_dir() and any(Path(path).glob("*.dist-info"))]
PYTHON_NAME = "python{}.{}".format(*sys.version_info)
_PROGRAM = {
    PYTHON: "/opt/python",
    **{CHECKOUT / name: f"/opt/source/{name}" for name in ("volstore", "cluster", "deploy", "tests")},
    **{path: f"/opt/libraries/{number}" for number, path in enumerate(LIBRARIES)},
}
"""At places of their own: the units don't see /home and /tmp, where a checkout may be."""
_DOCKER_STORAGE = "vfs" if SUITE == "bookworm" else "overlay2"
"""With vfs on the overlay of the root, Debian 13's Docker fails the tests of mounts with `rslave`."""
_FILES = {
    "/opt/volstore/pyvenv.cfg": "include-system-site-packages = false\n",
    f"/opt/volstore/lib/{PYTHON_NAME}/site-packages/lab.pth": "/opt/source\n"
    + "".join(f"{_PROGRAM[path]}\n" for path in LIBRARIES),
    "/etc/docker/daemon.json": '{"bridge": "none", "iptables": false, "ip6tables": false, "ip-forward": false,'
    f' "ip-masq": false, "storage-driver": "{_DOCKER_STORAGE}", "exec-opts": ["native.cgroupdriver=cgroupfs"],'
    ' "default-ulimits": {"nofile": {"Name": "nofile", "Hard": 1024, "Soft": 1024}}}\n',
    "/etc/containers/storage.conf": '[storage]\ndriver = "vfs"\nrunroot = "/run/containers/storage"\n'
    'graphroot = "/var/lib/containers/storage"\n',
    "/etc/containers/containers.conf": '[containers]\nnetns = "none"\npids_limit = 0\ndefault_sysctls = []\n'
    'default_ulimits = ["nofile=1024:1024", "nproc=1000:1000"]\n'
    '[engine]\nruntime = "runc"\ncgroup_manager = "cgroupfs"\nevents_logger = "file"\npull_policy = "never"\n',
    # Without CAP_SYS_RESOURCE nobody may lower a score or raise a limit.
    "/etc/systemd/system/service.d/lab.conf": "[Service]\nOOMScoreAdjust=0\n",
    "/etc/systemd/system/docker.service.d/lab.conf": "[Service]\nLimitNOFILE=4096\nOOMScoreAdjust=0\n"
    "Environment=DOCKER_ALLOW_IPV6_ON_IPV4_INTERFACE=1\n",  # Docker 26 would write to the read-only /proc/sys.
    "/etc/systemd/system/containerd.service.d/lab.conf": "[Service]\nExecStartPre=\nLimitNOFILE=4096\n"
    "OOMScoreAdjust=0\n",
}
END_OF_JOURNAL = r"| grep -avE ' (containerd|dockerd)\[[0-9]+\]: time=\S+ level=info ' | tail -n 150"
"""This follows `journalctl`. It leaves out Docker's routine lines, which would drown the cause of a failure."""
_VOLSTORE = "#!/opt/volstore/bin/python\nimport sys\nfrom volstore.cli import main\nsys.exit(main())\n"
_INIT = r"""
set -e
mount -t overlay -o lowerdir=base,upperdir=upper,workdir=work overlay root
mount -t tmpfs -o mode=755 tmpfs root/dev
for node in "null 1 3" "zero 1 5" "full 1 7" "random 1 8" "urandom 1 9" "tty 5 0"; do
    set -- $node; mknod -m 666 root/dev/$1 c $2 $3
done
mkdir root/dev/pts root/dev/shm
mount -t devpts -o newinstance,ptmxmode=666 devpts root/dev/pts; ln -s pts/ptmx root/dev/ptmx
ln -s /proc/self/fd root/dev/fd
mount -t tmpfs -o mode=755 tmpfs root/run
mount -t proc proc root/proc
mount --bind -o ro root/proc/sys root/proc/sys
mount --bind -o ro boot_id root/proc/sys/kernel/random/boot_id
mount -t sysfs -o ro sysfs root/sys
mount -t cgroup2 cgroup2 root/sys/fs/cgroup
mount --bind lib root/var/lib/volstore
eval "$MORE"
hostname $NAME
cd root; mkdir -p .old; pivot_root . .old; umount -l /.old; mount --make-rshared /
exec env -i container=lab setpriv --bounding-set -sys_module,-sys_time,-sys_rawio,-syslog /lib/systemd/systemd
"""


def remove_cgroup(path: Path) -> None:
    for directory, _, _ in os.walk(path, topdown=False):
        with contextlib.suppress(OSError):  # its last process may still be ending
            Path(directory).rmdir()


class Host:
    """Host N has the address 10.27.N.2. `binds`: {directory of the machine: place in the host}. `devices`: block
    devices of the machine that it gets."""

    def __init__(self, lab, name, number, binds, devices):
        self.lab, self.name, self.number, self.binds, self.devices = lab, name, number, binds, devices
        self.address = f"10.27.{number}.2"
        self.disk = lab.directory / "hosts" / name
        self.cgroup = lab.cgroup / name
        self.pid = 0
        self._unshare = None
        self._install()

    def _install(self):
        for part in ("root", "upper", "work", "lib"):
            (self.disk / part).mkdir(parents=True)
        if _DOCKER_STORAGE == "overlay2":  # An overlay can't lie on another overlay.
            for name in ("docker", "containerd"):
                (self.disk / name).mkdir()
                self.binds = {**self.binds, self.disk / name: f"/var/lib/{name}"}
        (self.disk / "base").symlink_to(self.lab.root)
        texts = {**_FILES, "/etc/machine-id": f"{uuid.uuid4().hex}\n", "/etc/hostname": f"{self.name}\n"}
        for file in (
            *(shipped.File(Path(path), text, 0o644) for path, text in texts.items()),
            shipped.File(Path("/opt/volstore/bin/volstore"), _VOLSTORE, 0o755),
            *shipped.files("/lib/systemd/system"),
        ):
            path = self._upper(file.path)
            path.write_text(file.text)
            path.chmod(file.mode)
        self._upper(f"/usr/local/bin/{PYTHON_NAME}").symlink_to(f"/opt/python/bin/{PYTHON_NAME}")
        self._upper("/opt/volstore/bin/python").symlink_to(f"/usr/local/bin/{PYTHON_NAME}")
        self._upper("/usr/bin/volstore").symlink_to("/opt/volstore/bin/volstore")

    def _upper(self, path):
        """Where to put a file before the first boot. A directory there would hide a link of the root, such as /lib."""
        found = self.disk / "upper" / Path(f"{self.lab.root}{path}").resolve().relative_to(self.lab.root)
        found.parent.mkdir(parents=True, exist_ok=True)
        return found

    @property
    def is_on(self):
        return self._unshare is not None and self._unshare.poll() is None

    def boot(self, wait=True):
        """With the same disk, and new namespaces, /run and boot ID. `wait`: until systemd has started everything."""
        self.power_cut()
        (self.disk / "boot_id").write_text(f"{uuid.uuid4()}\n")
        self.cgroup.mkdir(parents=True, exist_ok=True)
        enter = f'read go; echo $$ > {self.cgroup}/cgroup.procs; exec unshare -C sh -c "$0"'
        with (self.disk / "console").open("a") as console:
            self._unshare = subprocess.Popen(
                ["unshare", "-mpfniu", "--kill-child", "sh", "-ec", enter, _INIT],
                env={"PATH": PATH, "NAME": self.name, "MORE": self._binds_and_devices()}, cwd=self.disk,
                stdin=subprocess.PIPE, stdout=console, stderr=console, start_new_session=True,
            )  # fmt: skip
        children = Path(f"/proc/{self._unshare.pid}/task/{self._unshare.pid}/children")
        self.pid = int(self._await(children.read_text))
        self._plug_in()
        self._unshare.stdin.write(b"go\n")
        self._unshare.stdin.close()
        # Only once PID 1 is this host's systemd does a path inside mean this host's.
        self._await(lambda: Path(f"/proc/{self.pid}/comm").read_text() == "systemd\n")
        self._await(Path(f"/proc/{self.pid}/root/run/systemd/private").exists)
        if wait:
            self.wait_for_boot()

    def wait_for_boot(self):
        self._await(lambda: self.run("systemctl is-system-running --wait").stdout.strip() in ("running", "degraded"))

    def _await(self, condition):
        end = time.monotonic() + 180
        while self.is_on and time.monotonic() < end:
            if found := condition():
                return found
            time.sleep(0.02)
        raise RuntimeError(f"{self.name} didn't start: {(self.disk / 'console').read_text()}")

    def _binds_and_devices(self):
        lines = []
        for binds, options in ((_PROGRAM, "ro"), (self.binds, "rw")):
            for source, place in binds.items():
                lines.append(["mkdir", "-p", f"root{place}"])
                lines.append(["mount", "--bind", "-o", options, str(source), f"root{place}"])
        for device in self.devices:
            found = Path(device).stat()
            assert stat.S_ISBLK(found.st_mode), device
            lines.append(["mknod", f"root{device}", "b", str(os.major(found.st_rdev)), str(os.minor(found.st_rdev))])
        return "\n".join(map(shlex.join, lines))

    def _plug_in(self):
        link, net = f"h{self.number}", f"10.27.{self.number}"
        self.lab.in_hub(
            f"ip link del {link} 2>/dev/null || true; ip link add {link} type veth peer name eth0 netns {self.pid};"
            f"ip addr add {net}.1/24 dev {link}; ip link set {link} up"
        )
        inside = f"ip link set lo up; ip addr add {net}.2/24 dev eth0; ip link set eth0 up"
        inside += f"; ip route add 10.27.0.0/16 via {net}.1"
        subprocess.run(["nsenter", "-t", str(self.pid), "-n", "sh", "-ec", inside], check=True)

    def command(self, script):
        """The arguments that run a shell script in this host, in a cgroup of the host."""
        enter = f'mkdir -p {self.cgroup}/lab; echo $$ > {self.cgroup}/lab/cgroup.procs; exec "$@"'
        inside = ["nsenter", "-t", str(self.pid), "-m", "-p", "-n", "-i", "-u", "-C", "-r", "-w"]
        variables = [f"PATH={PATH}", "HOME=/root", "LANG=C.UTF-8", f"VOLSTORE_ADDR={','.join(self.lab.servers)}"]
        return ["sh", "-ec", enter, "-", *inside, "env", "-i", *variables, "bash", "-c", script]

    def run(self, script, timeout=180):
        """Standard error is in `stdout`."""
        if not self.is_on:
            raise RuntimeError(f"{self.name} is off")
        return subprocess.run(
            self.command(script), text=True, stdin=subprocess.DEVNULL, stdout=subprocess.PIPE, stderr=subprocess.STDOUT,
            timeout=timeout, start_new_session=True,
        )  # fmt: skip

    def sh(self, script, timeout=180):
        """The output of a script, each of whose commands has to succeed."""
        done = self.run(f"set -e\n{script}", timeout)
        assert done.returncode == 0, f"{self.name}: {script}\nexit code {done.returncode}: {done.stdout}"
        return done.stdout

    def write(self, path, text, mode="644"):
        path = shlex.quote(path)
        self.sh(f'mkdir -p "$(dirname {path})"; printf %s {shlex.quote(text)} > {path}; chmod {mode} {path}')

    def journal(self, unit=None):
        """All that a unit has written so far. Without a unit, the end of the whole journal, for a failure's report."""
        part = f"-u {unit}" if unit else END_OF_JOURNAL
        return self.run(f"journalctl --sync; journalctl --no-pager --no-hostname {part}").stdout

    def engine(self, name):
        """Makes `podman` or `docker` ready, with the image `bb`."""
        if name == "docker":
            self.sh("systemctl start docker")
        self.sh(f"{name} image inspect bb >/dev/null 2>&1 || {name} import -c 'ENV PATH=/bin' /bb.tar bb")

    def container(self, engine, *arguments):
        return self.run(shlex.join([engine, "run", "--rm", "--pull=never", "--network=none", *arguments]))

    def link(self, up):
        """Pulls or plugs its cable."""
        self.lab.in_hub(f"ip link set h{self.number} {'up' if up else 'down'}")

    def freeze(self, frozen):
        """Like a paused virtual machine whose clocks go on."""
        (self.cgroup / "cgroup.freeze").write_text("1" if frozen else "0")

    def shut_down(self, timeout=180):
        """systemd stops all units in their order, and ends."""
        os.kill(self.pid, signal.SIGRTMIN + 4)
        self._unshare.wait(timeout)
        self.power_cut()

    def power_cut(self):
        """No process gets a last word. Unlike a real one it loses no page cache."""
        if self._unshare is None:
            return
        if self.is_on:
            (self.cgroup / "cgroup.kill").write_text("1")
            with contextlib.suppress(ProcessLookupError):
                os.kill(self.pid, signal.SIGKILL)  # if it hasn't entered its cgroup yet
        self._unshare.stdin.close()
        self._unshare.wait()
        self._unshare = None
        remove_cgroup(self.cgroup)
