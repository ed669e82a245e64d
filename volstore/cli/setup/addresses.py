"""Finds the address at which other machines reach this one. It sends no packet."""

from __future__ import annotations

import fcntl
import socket
from contextlib import suppress
from pathlib import Path

from volstore.cli.common.output import Failed
from volstore.common.text import host_and_port

_SIOCGIFADDR = 0x8915
_ASK = "Error: say by --host at which address other machines reach this one"


def towards(servers: tuple[str, ...]) -> str:
    """This machine's address on the way to one of these HOST:PORT. Raises Failed."""
    for server in servers:
        with suppress(OSError):  # there may be a route to the next one
            family, kind, _, _, address = socket.getaddrinfo(*host_and_port(server), type=socket.SOCK_DGRAM)[0]
            with socket.socket(family, kind) as unused:
                unused.connect(address)
                return str(unused.getsockname()[0])
    raise Failed(f"Error: this machine has no route to {', '.join(servers)}")


def own() -> str:
    """The IPv4 address of the interface with the default route, or of the only one with a route. Raises Failed."""
    routes = [line.split() for line in Path("/proc/net/route").read_text().splitlines()[1:]]
    default = sorted((int(route[6]), route[0]) for route in routes if int(route[7], 16) == 0)
    interfaces = {default[0][1]} if default else {route[0] for route in routes}
    if len(interfaces) != 1:
        raise Failed(_ASK)
    try:
        with socket.socket(socket.AF_INET, socket.SOCK_DGRAM) as unused:
            answer = fcntl.ioctl(unused, _SIOCGIFADDR, interfaces.pop().encode().ljust(40, b"\0"))
    except OSError:
        raise Failed(_ASK) from None
    return socket.inet_ntoa(answer[20:24])
