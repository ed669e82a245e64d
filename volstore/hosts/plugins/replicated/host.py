"""Checks that this host can run DRBD: the module, the programs, the tunnel, the address and the ports."""

import errno
import os
import re
import socket
from ipaddress import ip_address
from pathlib import Path

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm import programs
from volstore.linux import routes, wireguard
from volstore.protocol.replicas import PORTS
from volstore.terminal.output import Failed, complain

_VERSION = Path("/proc/drbd")
_PANIC_ON_WARN = Path("/proc/sys/kernel/panic_on_warn")
_UNITS = Path("/etc/systemd/system")
_WHO_HAS_IT = (
    "Debian's standard kernel has the module. On Ubuntu, install linux-image-generic and boot that kernel, whose "
    "updates bring the module too"
)
_IP_FREEBIND = 15
_FIRST_PORTS = PORTS[:100]
"""The servers give these ports out first, so they must be free. Few clusters reach popular ports such as 8080."""


def why_no_module() -> str:
    """Why the kernel's DRBD can't be used, with the cure; "" if it can."""
    if not _VERSION.exists():
        return f"the kernel's module drbd isn't loaded: run `modprobe drbd`. {_WHO_HAS_IT}"
    found = re.search(r"version: (\S+)", _VERSION.read_text())
    if found is None or not found[1].startswith("8.4."):
        return (
            f"the module drbd has the version {found[1] if found else 'unknown'}, and volstore needs 8.4: if a "
            "package such as drbd-dkms has brought the other version, remove that package and reboot; otherwise boot "
            "a kernel with DRBD 8.4, such as that of Debian 12 or 13"
        )
    return ""


async def check_drbd() -> None:
    """Load the module, and refuse a host on which DRBD can't serve volstore. Raises Failed and Refusal."""
    for name in ("drbdsetup", "drbdmeta", "blkdiscard"):
        programs.find(name)
    if why_no_module():
        try:
            await programs.run("modprobe", "drbd")
        except Refusal as refusal:
            raise Failed(f"Error: the kernel's module drbd can't be loaded ({refusal.text}). {_WHO_HAS_IT}") from None
    if why := why_no_module():
        raise Failed(f"Error: {why}")


def kernel_risks(release: str, *, panics_on_warning: bool) -> list[str]:
    """`release` is what `uname -r` prints."""
    risks = []
    if (found := re.match(r"6\.12\.(\d+)", release)) and int(found[1]) < 77:
        risks.append(
            f"in Linux {release}, a read error on this host's disk can crash DRBD: install the kernel's updates, which "
            "mend that from 6.12.77 on, and reboot"
        )
    if panics_on_warning:
        risks.append(
            "kernel.panic_on_warn is set, and DRBD can log a harmless warning when the other host fails, so this host "
            "would fail too: set it to 0"
        )
    return risks


def warn_of_kernel() -> None:
    for risk in kernel_risks(os.uname().release, panics_on_warning=_PANIC_ON_WARN.read_text().strip() != "0"):
        complain(f"Warning: {risk}")


def check_no_other_manager() -> None:
    if any(_UNITS.glob("*.wants/drbd.service")):
        raise Failed(
            "Error: drbd.service is enabled, and takes down all DRBD devices when it stops, also volstore's: if "
            "nothing else on this host uses DRBD, run `systemctl disable --now drbd`"
        )


async def check_tunnel() -> None:
    """Refuse a host that can't encrypt the copies' traffic. Raises Failed."""
    if why := wireguard.why_unfit():
        raise Failed(f"Error: the copies' traffic needs a tunnel, but {why}")
    try:
        await programs.run("modprobe", "wireguard")
    except Refusal as refusal:
        raise Failed(f"Error: the kernel's module wireguard can't be loaded ({refusal.text}). {_WHO_HAS_IT}") from None


def check_address(text: str) -> None:
    address = ip_address(text)
    if address.is_loopback or address.is_unspecified or address.is_multicast or address.is_link_local:
        raise Failed(f"Error: other hosts can't replicate to {address}: give another address with --replicate-on")
    if not routes.has_address(text):
        raise Failed(f"Error: this host doesn't have {address}: give one of its own addresses with --replicate-on")


def check_ports() -> None:
    """Refuse a host on which other programs would have DRBD's ports inside the tunnel."""
    taken = [port for port in PORTS if _is_taken(port)]
    if not taken:
        return
    text = (
        f"replicated volumes take one TCP port each, from {PORTS[0]} to {PORTS[-1]}, and another program listens on "
        f"port {taken[0]} of all IPv6 addresses (see `ss -tlnp`)"
    )
    if taken[0] in _FIRST_PORTS:
        raise Failed(f"Error: {text}: move that program to another port")
    complain(f"Warning: {text}: a volume that gets this port can't connect its copies")


def _is_taken(port: int) -> bool:
    """The tunnel may not exist yet. So this tries an address that no host has, which only a listener on all addresses
    can block."""
    with socket.socket(socket.AF_INET6) as trial:
        trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        trial.setsockopt(socket.IPPROTO_IP, _IP_FREEBIND, 1)
        try:
            trial.bind(("2001:db8::", port))
        except OSError as error:
            if error.errno != errno.EADDRINUSE:
                raise
            return True
    return False
