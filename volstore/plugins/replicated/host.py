"""Checks that this host can run DRBD: the module, the programs, the address and the ports."""

from __future__ import annotations

import errno
import os
import re
import socket
from ipaddress import ip_address, ip_network
from pathlib import Path

from volstore.cli_common.output import Failed, complain
from volstore.csi.serving import Refusal
from volstore.plugins.lvm import programs
from volstore.protocol.replicas import PORTS

_VERSION = Path("/proc/drbd")
_PANIC_ON_WARN = Path("/proc/sys/kernel/panic_on_warn")
_UNITS = Path("/etc/systemd/system")
_PRIVATE = tuple(map(ip_network, ("10.0.0.0/8", "172.16.0.0/12", "192.168.0.0/16", "100.64.0.0/10", "fc00::/7")))
_WHO_HAS_IT = (
    "Debian's standard kernel has the module. On Ubuntu, install linux-image-generic and boot that kernel, whose "
    "updates bring the module too"
)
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


def is_public(address: str) -> bool:
    return not any(ip_address(address) in network for network in _PRIVATE)


def check_address(text: str, *, may_be_public: bool) -> None:
    address = ip_address(text)
    if address.is_loopback or address.is_unspecified or address.is_multicast or address.is_link_local:
        raise Failed(f"Error: other hosts can't replicate to {address}: give another address with --replicate-on")
    if not may_be_public and is_public(text):
        raise Failed(
            f"Error: {address} is a public address, and DRBD sends the volumes' data unencrypted: give an address of a "
            "private network or of WireGuard with --replicate-on, or insist with --allow-public-address"
        )


def has_address(address: str) -> bool:
    try:
        _is_taken(address, 0)
    except Failed:
        return False
    return True


def check_ports(address: str) -> None:
    """Refuse an address that isn't this host's, or on which other programs have DRBD's ports."""
    taken = [port for port in PORTS if not Path(f"/dev/drbd{port}").exists() and _is_taken(address, port)]
    if not taken:
        return
    text = (
        f"replicated volumes take one TCP port each, from {PORTS[0]} to {PORTS[-1]}, and another program uses port "
        f"{taken[0]} on {address} (see `ss -tlnp`)"
    )
    if taken[0] in _FIRST_PORTS:
        raise Failed(f"Error: {text}: move that program to another port")
    complain(f"Warning: {text}: a volume that gets this port can't connect its copies")


def _is_taken(address: str, port: int) -> bool:
    try:
        with socket.socket(socket.AF_INET6 if ":" in address else socket.AF_INET) as trial:
            trial.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            trial.bind((address, port))
    except OSError as error:
        if error.errno != errno.EADDRINUSE:
            raise Failed(
                f"Error: this host can't listen on {address} ({error.strerror}): give one of its own addresses with "
                "--replicate-on"
            ) from None
        return True
    return False
