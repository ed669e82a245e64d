"""The root file system of the lab's hosts, built once by `python -m tests.real_hosts.root` or by the first test.

The variable LAB_DEBIAN chooses Debian 12 or 13, and LAB_CACHE names the folder that keeps the root. The hosts borrow
the Python and the libraries of the tests. Nothing is installed on the machine.
"""

import fcntl
import os
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

SUITE = {"12": "bookworm", "13": "trixie"}[os.environ.get("LAB_DEBIAN", "12")]
PYTHON = Path(sys.base_prefix).resolve()
POSTGRESQL = f"/usr/lib/postgresql/{15 if SUITE == 'bookworm' else 17}/bin"
PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"
PACKAGES = (
    "systemd dbus procps iproute2 curl python3 e2fsprogs postgresql python3-pexpect python3-pycurl"
    " wireguard-tools busybox-static runc conmon podman docker.io docker-compose"
    + (" docker-cli" if SUITE == "trixie" else "")
)
_MASKED = (
    "systemd-logind getty.target console-getty systemd-sysctl systemd-binfmt systemd-pstore systemd-modules-load"
    " systemd-random-seed systemd-remount-fs fstrim.timer e2scrub_all.timer e2scrub_reap timers.target"
)
_INSTALL = f"""
printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
printf 'force-unsafe-io\\npath-exclude=/usr/share/doc/*\\npath-exclude=/usr/share/locale/*\\n' \
> /etc/dpkg/dpkg.cfg.d/lab
mkdir -p /etc/postgresql-common/createcluster.d /var/lib/volstore
echo 'create_main_cluster = false' > /etc/postgresql-common/createcluster.d/lab.conf
apt='apt-get -qq -o Acquire::Check-Valid-Until=false -o Acquire::Check-Date=false'
$apt update
$apt install -y --no-install-recommends {PACKAGES}

# One fence agent, without the libraries of all clouds that its package depends on.
cd "$(mktemp -d)"
$apt download {"fence-agents" if SUITE == "bookworm" else "fence-agents-common fence-agents-dummy"}
for package in *.deb; do dpkg -x $package .; done
cp usr/sbin/fence_dummy /usr/sbin; cp -r usr/share/fence /usr/share

# The one image: busybox, and a directory with content and an owner.
mkdir -p bb/bin bb/tmp bb/seed; cp /bin/busybox bb/bin; chroot bb /bin/busybox --install -s /bin
echo from-image > bb/seed/file; chown -R 999:999 bb/seed; chmod 700 bb/seed
tar -C bb -cf /bb.tar .
rm -r "$PWD"; cd /

apt-get clean
systemctl mask {_MASKED}
systemctl disable docker.service docker.socket containerd postgresql
getent passwd volstore || useradd --system --user-group --home-dir /var/lib/volstore --shell /usr/sbin/nologin volstore
: > /etc/machine-id
"""
_BOOTSTRAP = """
mkdir -p tools; cd tools
apt-get download debootstrap debian-archive-keyring
for package in *.deb; do dpkg -x $package .; done
archive=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
DEBOOTSTRAP_DIR=$PWD/usr/share/debootstrap unshare -m usr/sbin/debootstrap --variant=minbase \\
    --keyring="$PWD/usr/share/keyrings/debian-archive-keyring.gpg" "$1" "$2" "$archive"
"""
# Debian 12 has only Compose 1. Debian 13's Compose 2 is a single program, which runs on both releases.
_FETCH_COMPOSE = """
archive=$(apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | head -n 1)
echo "deb [signed-by=$1/tools/usr/share/keyrings/debian-archive-keyring.gpg] $archive trixie main" > sources.list
mkdir lists
set -- -qq -o Dir::Etc::SourceList=/dev/null -o Dir::Etc::SourceParts="$PWD" -o Dir::State::Lists="$PWD/lists" \\
    -o Dir::Cache="$PWD" -o APT::Sandbox::User=root -o Acquire::Check-Date=false -o Acquire::Languages=none
apt-get "$@" update; apt-get "$@" download docker-compose/trixie; dpkg -x docker-compose_*.deb .
"""


def lacking() -> str:
    """What this machine lacks for a lab, as the reason of a skip."""
    if os.geteuid() != 0:
        return "there is no root"
    if PYTHON.is_relative_to("/usr"):
        return "there is no Python in a folder of its own, such as conda-forge's, which the hosts could borrow"
    missing = [name for name in ("apt-get", "ip", "curl", "wget", "nsenter", "unshare") if not shutil.which(name)]
    return f"there is no {missing[0]}" if missing else ""


def cache_folder() -> Path:
    return Path(os.environ.get("LAB_CACHE") or Path.home() / ".cache/volstore-lab").resolve()


def bootstrap(root: Path) -> None:
    """Puts a bare Debian into `root`, unless it has one."""
    if not (root / "usr/bin/apt-get").exists() or (root / "debootstrap").exists():
        subprocess.run(["sh", "-ec", _BOOTSTRAP, "-", SUITE, root], cwd=root.parent, umask=0o022, check=True)


def run_inside(root: Path, script: str) -> None:
    """Runs a script that installs packages, with `root` as its root directory."""
    shutil.copy("/etc/hosts", root / "etc/hosts")
    inside = ["unshare", "-mpf", f"--mount-proc={root}/proc", "chroot", root]
    variables = {"DEBIAN_FRONTEND": "noninteractive", "PATH": PATH}
    variables |= {name: value for name, value in os.environ.items() if name.endswith("_proxy")}
    subprocess.run([*inside, "sh", "-ec", script], env=variables, umask=0o022, check=True)


def build() -> Path:
    """Needs an earlier `apt-get update`: the packages come from the archive that this machine uses."""
    cache = cache_folder()
    cache.mkdir(parents=True, exist_ok=True)
    root = cache / f"root-{SUITE}"
    built = root / ".built"
    with (cache / f"lock-{SUITE}").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if built.exists() and built.read_text() == _INSTALL:
            return root
        bootstrap(root)
        run_inside(root, _INSTALL)
        built.write_text(_INSTALL)
    return root


def compose() -> Path:
    """The program of Compose 2, or the program that LAB_COMPOSE names. Needs an earlier `build`."""
    if named := os.environ.get("LAB_COMPOSE"):
        return Path(named)
    program = cache_folder() / "docker-compose"
    if not program.exists():
        with tempfile.TemporaryDirectory(dir=cache_folder()) as folder:
            subprocess.run(["sh", "-ec", _FETCH_COMPOSE, "-", cache_folder()], cwd=folder, check=True)
            Path(folder, "usr/libexec/docker/cli-plugins/docker-compose").rename(program)
    return program


if __name__ == "__main__" and not lacking():
    build()
    compose()
