"""The disk and the kernel of the lab's guests, built once by `python -m tests.machines.image` or by the first test.

A guest has the Debian of tests/real_hosts, but with Debian's own kernel, because DRBD, NFS, iSCSI and LVM live in the
kernel, and the hosts of tests/real_hosts have only the kernel of the machine. The variable LAB_CACHE names the folder
that keeps the result. Nothing is installed on the machine.
"""

import fcntl
import hashlib
import lzma
import os
import shutil
import struct
import subprocess
from dataclasses import dataclass
from pathlib import Path

from tests.real_hosts import root as hosts_root

DISK_BYTES = 8 * 2**30
_IS_12 = hosts_root.SUITE == "bookworm"
PACKAGES = (
    "systemd systemd-sysv udev dbus kmod procps iproute2 iputils-arping iptables busybox-static python3 strace curl"
    " sudo e2fsprogs xfsprogs lvm2 thin-provisioning-tools open-iscsi multipath-tools sg3-utils targetcli-fb tgt"
    " nfs-common nfs-kernel-server cifs-utils samba bindfs fuse3"
    " python3-pexpect python3-pycurl ipmitool openipmi postgresql podman crun conmon netavark"
    " drbd-utils wireguard-tools nftables docker.io" + ("" if _IS_12 else " docker-cli python3-requests")
)
_FENCE_AGENTS = "fence-agents" if _IS_12 else "fence-agents-common fence-agents-ipmilan fence-agents-vmware-rest"
_DISABLED = (
    "nfs-server rpcbind.service rpcbind.socket nfs-blkmap tgt rtslib-fb-targetctl openipmi ipmievd smbd nmbd"
    " samba-ad-dc postgresql podman.service podman.socket podman-restart podman-auto-update.service"
    " multipathd.service multipathd.socket docker.service docker.socket containerd"
)
_MASKED = "getty.target systemd-logind timers.target e2scrub_reap systemd-pstore"
_UNUSED_GENERATORS = (
    "postgresql systemd-cryptsetup systemd-getty systemd-gpt-auto systemd-hibernate-resume systemd-integritysetup"
    " systemd-rc-local systemd-run systemd-system-update systemd-veritysetup systemd-ssh systemd-tpm2"
)
_BOOT_MODULES = "virtio_pci virtio_blk virtio_net virtio_console virtio_rng crc32c_generic ext4"

# Runs the lab's commands. It listens on a serial port, so it works while the guest's cable is pulled.
_COMMANDS = r"""
import glob, json, subprocess, tempfile, threading
port, lock = open(glob.glob("/dev/vport*p1")[0], "r+b", buffering=0), threading.Lock()
def say(*message):
    data = b"\n" + json.dumps(message).encode() + b"\n"
    with lock:
        while data:
            data = data[port.write(data):]
def run(number, script):
    with tempfile.TemporaryFile(dir="/run") as out:
        code = subprocess.call(
            ["bash", "-c", script], stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True
        )
        out.seek(0)
        say(number, code, out.read().decode(errors="replace"))
say(0, 0, "booted")
for line in open(port.fileno(), "rb"):
    threading.Thread(target=run, args=json.loads(line)).start()
"""
_COMMANDS_UNIT = """\
[Unit]
DefaultDependencies=no
After=dbus.service
IgnoreOnIsolate=yes
[Service]
ExecStart=python3 /usr/local/sbin/lab-commands
Environment=HOME=/root
Delegate=yes
[Install]
WantedBy=multi-user.target
"""
# The initial RAM disk gives the guest the name, address and mounts that are on the kernel's command line.
_INIT = r"""#!/busybox sh
export PATH=/; /busybox --install -s /; mkdir -p /dev /new; mount -t devtmpfs dev /dev
for module in $(cat /modules-$lab_root /modules-$lab_disk); do insmod /$module; done
until [ -e /dev/$lab_disk ]; do sleep 0.1; done
mount -t $lab_root /dev/$lab_disk /new
[ -s /new/etc/hostname ] || echo $lab_name > /new/etc/hostname
[ -s /new/etc/hosts ] || printf "127.0.0.1 localhost\n$lab_address $lab_name\n10.0.0.9 nas\n" > /new/etc/hosts
echo InitiatorName=iqn.2026-01.test.lab:$lab_name > /new/etc/iscsi/initiatorname.iscsi
printf "[Match]\nName=eth0\n[Network]\nAddress=$lab_address/16\nLinkLocalAddressing=no\n" \
  > /new/etc/systemd/network/lab.network
set -- a b c d e f g h i; [ $lab_disk = sda ] || shift; for place in $(echo $lab_mounts | tr , ' '); do
  mkdir -p /new$place; mount -t ext4 -o ro /dev/vd$1 /new$place; shift
done
exec switch_root /new /lib/systemd/systemd
"""
_FILES = {
    "usr/local/sbin/lab-commands": _COMMANDS,
    "etc/systemd/system/lab-commands.service": _COMMANDS_UNIT,
    "initrd/init": _INIT,
    "etc/dpkg/dpkg.cfg.d/lab": "force-unsafe-io\npath-exclude=/usr/share/doc/*\npath-exclude=/usr/share/locale/*\n",
    "etc/postgresql-common/createcluster.d/lab.conf": "create_main_cluster = false\n",
    # An emulated machine on a busy processor would run into these limits.
    "etc/systemd/system/systemd-networkd-wait-online.service.d/lab.conf": (
        "[Service]\nExecStart=\nExecStart=/bin/true\n"
    ),
    "etc/systemd/system.conf.d/lab.conf": "[Manager]\nDefaultTimeoutStartSec=15min\nDefaultDeviceTimeoutSec=15min\n",
    "etc/sysctl.d/lab.conf": "kernel.soft_watchdog = 0\n",
    # At each boot, udev would spend many seconds on terminals and other devices that no scenario uses. udev still
    # looks at the PCI devices, because it must load the watchdog's driver.
    "etc/systemd/system/systemd-udev-trigger.service.d/lab.conf": (
        "[Service]\nExecStart=\nExecStart=udevadm trigger --action=add -s block -s net -s misc -s pci\n"
    ),
    "etc/modprobe.d/lab.conf": "blacklist ata_piix\nblacklist ata_generic\nblacklist i2c_piix4\n",
    # systemd runs its generators at each boot and each reload. An empty file masks a generator.
    **{f"etc/systemd/system-generators/{name}-generator": "" for name in _UNUSED_GENERATORS.split()},
}
_INSTALL = f"""
printf '#!/bin/sh\\nexit 101\\n' > /usr/sbin/policy-rc.d; chmod 755 /usr/sbin/policy-rc.d
apt='apt-get -qq -o Acquire::Check-Valid-Until=false -o Acquire::Check-Date=false'
$apt update
$apt install -y --no-install-recommends {PACKAGES}
apt-get clean

# These two are only unpacked: the kernel depends on a slow initramfs, and the agents on the libraries of all clouds.
if ! ls /boot/vmlinuz-* 2>/dev/null; then
    cd "$(mktemp -d)"
    $apt download {_FENCE_AGENTS} $(apt-cache depends linux-image-amd64 | awk '/Depends/ {{print $2}}')
    for package in *.deb; do dpkg -x $package .; done
    [ -e lib/modules ] || ln -s usr/lib lib
    rm -r lib/modules/*/kernel/sound lib/modules/*/kernel/drivers/gpu lib/modules/*/kernel/drivers/media
    rm -r lib/modules/*/kernel/drivers/net/wireless lib/modules/*/kernel/drivers/net/ethernet
    mv usr/sbin/* /usr/sbin; mv usr/share/fence /usr/share; mkdir -p /lib/modules; mv lib/modules/* /lib/modules
    mv boot/* /boot
    rm -r "$PWD"
fi
version=$(ls /lib/modules); depmod $version
cd /initrd; cp /bin/busybox .; chmod 755 init
unpack() {{
    modprobe -S $version -a --show-depends "$@" | awk '/^insmod/ && !seen[$2]++ {{print $2}}' |
    while read module; do
        name=$(basename $module .xz); echo $name
        case $module in *.xz) busybox xzcat $module;; *) cat $module;; esac > $name
    done
}}
for root in ext4 xfs btrfs; do unpack {_BOOT_MODULES} $root > modules-$root; done
unpack virtio_scsi sd_mod > modules-sda; : > modules-vda
find . | busybox cpio -o -H newc > /boot/initrd

# What `podman import` makes the one container image of.
cd "$(mktemp -d)"; chmod 755 .; mkdir bin tmp; cp /bin/busybox bin; chroot . /bin/busybox --install -s /bin
tar -cf /busybox.tar .
rm -r "$PWD"; cd /

systemctl enable lab-commands systemd-networkd; systemctl mask {_MASKED}
for unit in {_DISABLED}; do systemctl disable $unit || true; done
python3 -m compileall -q /usr/lib/python3.* /usr/share/fence || true
ldconfig; touch /etc/.updated /var/.updated; rm -f /var/lib/dbus/machine-id
for file in machine-id resolv.conf hosts hostname; do : > /etc/$file; done
"""
_FILLING = {
    "ext4": 'mke2fs -q -t ext4 -b 4096 -d "$1" "$2"',
    "xfs": """mkfs.xfs -q "$2"; unshare -m sh -ec 'mount "$2" /mnt; cp -a "$1/." /mnt; umount /mnt' - "$@" """,
    "btrfs": 'mkfs.btrfs -q --rootdir "$1" "$2"',
}
"""Each script makes a file system in the file $2, with the content of the folder $1."""


@dataclass(frozen=True)
class Image:
    root: Path
    """The guests' files as a folder, from which the hub takes tgt, ipmi_sim and the fence agents."""
    disk: Path
    kernel: Path
    initrd: Path

    def disk_with(self, file_system: str) -> Path:
        """Few scenarios need a root on XFS or btrfs, so those disks are made at their first use."""
        disk = self.disk if file_system == "ext4" else self.disk.with_name(f"disk-{file_system}")
        if not disk.exists():
            _make_disk(self.root, disk, file_system)
        return disk


def lacking() -> str:
    """What this machine lacks for guests, as the reason of a skip."""
    if os.uname().machine != "x86_64":
        return "there is no Python for x86-64, whose libraries the guests could run"
    programs = ("qemu-system-x86_64", "qemu-img", "nbdkit", "mke2fs", *(() if _IS_12 else ("zstd",)))
    missing = [name for name in programs if not shutil.which(name)]
    return hosts_root.lacking() or (f"there is no {missing[0]}" if missing else "")


def cache_folder() -> Path:
    return hosts_root.cache_folder() / f"machines-{hosts_root.SUITE}"


def build() -> Image:
    """Needs an earlier `apt-get update`. Each recipe has a disk of its own, so guests that run keep theirs."""
    cache = cache_folder()
    recipe = hashlib.sha256(repr((_FILES, _INSTALL)).encode()).hexdigest()[:12]
    folder = cache / recipe
    image = Image(cache / "root", folder / "disk", folder / "kernel", folder / "initrd")
    folder.mkdir(parents=True, exist_ok=True)
    with (cache / "lock").open("w") as lock:
        fcntl.flock(lock, fcntl.LOCK_EX)
        if not image.disk.exists():
            _install(image.root)
            _pack(image)
    return image


def _install(root: Path) -> None:
    hosts_root.bootstrap(root)
    for name, text in _FILES.items():
        (root / name).parent.mkdir(parents=True, exist_ok=True)
        (root / name).write_text(text)
    shutil.copy("/etc/resolv.conf", root / "etc/resolv.conf")
    hosts_root.run_inside(root, _INSTALL)


def _unpacked(kernel: bytes) -> bytes:
    """A guest would need seconds to unpack its kernel. The offsets are those of Linux's boot protocol for x86."""
    offset, length = struct.unpack_from("<II", kernel, 0x248)
    start = (kernel[0x1F1] + 1) * 512 + offset
    packed = kernel[start : start + length - 4]  # The last four bytes are the unpacked size.
    return lzma.decompress(packed) if _IS_12 else subprocess.check_output(["zstd", "-d"], input=packed)


def _pack(image: Image) -> None:
    image.kernel.write_bytes(_unpacked(next(image.root.glob("boot/vmlinuz-*")).read_bytes()))
    shutil.copy(image.root / "boot/initrd", image.initrd)
    _make_disk(image.root, image.disk, "ext4")


def _make_disk(root: Path, disk: Path, file_system: str) -> None:
    unfinished = disk.with_suffix(".new")
    with unfinished.open("wb") as file:
        file.truncate(DISK_BYTES)
    subprocess.run(["sh", "-ec", _FILLING[file_system], "-", root, unfinished], check=True)
    unfinished.rename(disk)


if __name__ == "__main__" and not lacking():
    os.umask(0o022)
    build()
