"""An IP address that moves with a service: the `ip` commands that add and remove it, and the ones that announce it.

Such an address is added as deprecated for ever. The kernel then doesn't choose it as the source of new IPv6
connections, and volstore can tell it from the host's own addresses, which it must never remove.
"""

from __future__ import annotations

import ipaddress
import json
import os
import shutil
from collections.abc import Awaitable, Callable, Sequence
from typing import Any, NamedTuple

Run = Callable[[Sequence[str]], Awaitable[str]]
"""Runs a program, and returns its output. Raises OSError if it fails."""

_FOR_EVER = 2**32 - 1
_PACKAGES = {"ip": "iproute2", "arping": "iputils-arping", "ndptool": "libndp-tools"}


class Address(NamedTuple):
    """An empty `device` stands for the one that is in the address's network."""

    interface: ipaddress.IPv4Interface | ipaddress.IPv6Interface
    device: str = ""

    def __str__(self) -> str:
        return f"{self.interface}@{self.device}" if self.device else str(self.interface)


def parse(text: str) -> Address:
    """Read ADDRESS/PREFIX or ADDRESS/PREFIX@DEVICE. Raises ValueError."""
    written, at, device = text.strip().partition("@")
    try:
        interface = ipaddress.ip_interface(written)
    except ValueError:
        interface = None
    if interface is None or "/" not in written or "%" in written or (at and not device):
        raise ValueError(f"{text!r} is no address with the length of its prefix, as 10.0.0.50/24 or 10.0.0.50/24@eth0")
    ip, network = interface.ip, interface.network
    is_edge = ip.version == 4 and network.num_addresses > 2 and ip in (network[0], network[-1])
    if is_edge or ip.is_multicast or ip.is_unspecified or ip.is_loopback or not network.prefixlen:
        raise ValueError(f"{interface} can't be the address of a service")
    return Address(interface, device)


def program(name: str) -> str:
    """Its path. Raises OSError if it isn't installed."""
    found = shutil.which(name, path=f"{os.environ.get('PATH', os.defpath)}:/usr/sbin:/sbin")
    if found is None:
        raise FileNotFoundError(f"there is no program {name}: install it (on Debian: {_PACKAGES[name]})")
    return found


async def _devices(run: Run, *only: str) -> dict[str, list[dict[str, Any]]]:
    """The host's network devices, with their addresses. `only` is a filter of `ip address show`."""
    listed = json.loads(await run([program("ip"), "-json", "address", "show", *only]) or "[]")
    named = (device for device in listed if "ifname" in device)  # ip prints empty objects for what it filters out
    return {device["ifname"]: [entry for entry in device.get("addr_info", ()) if entry] for device in named}


async def _entries(address: Address, run: Run) -> list[dict[str, Any]]:
    """What the address's device has of it."""
    return (await _devices(run, "to", str(address.interface.ip))).get(address.device, [])


def _moves(entry: dict[str, Any]) -> bool:
    return bool(entry.get("deprecated")) and entry.get("valid_life_time") == _FOR_EVER


async def place(address: Address, run: Run) -> Address:
    """The address with its device. Raises OSError if this host can't carry it."""
    devices, ip = await _devices(run), address.interface.ip
    announcement(address)
    for name, entries in devices.items():
        if any(ipaddress.ip_address(entry["local"]) == ip and not _moves(entry) for entry in entries):
            raise OSError(f"{ip} is this host's own address on {name}: give the service one that no host has")
    if address.device:
        if address.device not in devices:
            raise OSError(f"there is no network device {address.device}; this host has {', '.join(devices)}")
        return address
    fitting = [
        name
        for name, entries in devices.items()
        if any(
            not _moves(entry) and ip in ipaddress.ip_interface(f"{entry['local']}/{entry['prefixlen']}").network
            for entry in entries
        )
    ]
    if len(fitting) != 1:
        found = f"{' and '.join(fitting)} are" if fitting else "no network device of this host is"
        raise OSError(f"{found} in the network of {ip}: name the device, as in {address.interface}@eth0")
    return Address(address.interface, fitting[0])


async def add(address: Address, run: Run) -> bool:
    """Returns whether the address was missing. Raises OSError."""
    if await _entries(address, run):
        return False
    # With IPv6's search for duplicates, the service couldn't listen on the address for a second or two.
    flags = ["preferred_lft", "0", *(["nodad"] if address.interface.version == 6 else [])]
    await run([program("ip"), "address", "add", str(address.interface), "dev", address.device, *flags])
    return True


async def remove(address: Address, run: Run) -> None:
    """Raises OSError if the address stays."""
    for entry in await _entries(address, run):
        if _moves(entry):
            await run(
                [program("ip"), "address", "del", f"{entry['local']}/{entry['prefixlen']}", "dev", address.device]
            )


def announcement(address: Address) -> list[str]:
    """The command that tells the neighbours where the address is. Without it they would send to the former host for
    minutes. Raises OSError if its program is missing."""
    ip = str(address.interface.ip)
    if address.interface.version == 4:
        return [program("arping"), "-q", "-U", "-c", "1", "-I", address.device, ip]
    return [program("ndptool"), "-t", "na", "-U", "-i", address.device, "-T", ip, "send"]
