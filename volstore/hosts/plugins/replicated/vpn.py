"""Orders the node agent after the owner's VPN, if this host reaches the other copies through such a network.

At a shutdown the volumes must leave before the VPN stops, or the host takes their only current copies with it.
"""

import contextlib
import json
import re
from ipaddress import ip_address
from pathlib import Path

from volstore.linux.engines.containers import cgroup_of
from volstore.setup.machine import Machine
from volstore.setup.services import UNITS, Systemd, output_of, write_drop_in
from volstore.terminal.output import complain

_AGENT = "volstore-node.service"


def stop_agent_before_vpn(machine: Machine, address: str) -> None:
    """Do nothing if the address is no VPN's. Raises Failed and OSError."""
    try:
        device, kind = _device_of(address)
    except FileNotFoundError:
        complain(f"Warning: without the program ip (iproute2), setup can't tell whether {address} is a VPN's")
        return
    if kind not in ("wireguard", "tun"):
        return
    Systemd(machine).install()  # The node agent's own unit names the usual VPNs.
    unit = _unit_of(device, kind)
    if unit in _after({_AGENT}):
        return
    if unit and not _comes_after_agent(unit):
        text = f"# The VPN below the copies must stop after the node agent.\n[Unit]\nAfter={unit}\n"
        write_drop_in(UNITS / f"{_AGENT}.d/tunnel.conf", text)
        return
    why = f"{unit} starts after it" if unit else "no unit of that VPN was found"
    complain(
        f"Warning: at a shutdown, {_AGENT} must stop before the VPN {device}, or this host takes the only current "
        f"copies with it. Setup can't arrange that, because {why}. Run the VPN in a unit that starts early, and "
        "repeat this command"
    )


def _device_of(address: str) -> tuple[str, str]:
    """Return the name and the kind of the network device that has the address."""
    for device in json.loads(output_of("ip", "-json", "-details", "address", "show")):
        if any(ip_address(entry["local"]) == ip_address(address) for entry in device.get("addr_info", ())):
            return device["ifname"], device.get("linkinfo", {}).get("info_kind", "")
    return "", ""


def _unit_of(device: str, kind: str) -> str:
    """WireGuard has no process, and only wg-quick takes it down before the network. Other VPNs end with the program
    that has their device open."""
    if kind == "wireguard":
        return f"wg-quick@{device}.service"
    for process in Path("/proc").glob("[0-9]*"):
        with contextlib.suppress(OSError):  # The process has ended.
            if any(f"\niff:\t{device}\n" in file.read_text(errors="replace") for file in process.glob("fdinfo/*")):
                found = re.search(r"/system\.slice/(?:\S+\.slice/)?([^/\s]+\.service)", cgroup_of(int(process.name)))
                return found[1] if found else ""
    return ""


def _after(units: set[str]) -> set[str]:
    shown = output_of("systemctl", "show", "--value", "--property=After", "--", *units)
    return {name.strip('"').replace("\\\\", "\\") for name in shown.split()}  # systemctl quotes names with an escape.


def _comes_after_agent(unit: str) -> bool:
    """A further order would then make a cycle, which systemd breaks at a boot by leaving a unit out."""
    seen: set[str] = set()
    new = {unit}
    while new and _AGENT not in new:
        seen |= new
        new = _after(new) - seen
    return bool(new)
