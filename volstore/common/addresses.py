"""Splits, joins and judges the network addresses that people type."""

import ipaddress
import re

_HOST = re.compile(r"[A-Za-z0-9_]([A-Za-z0-9._-]*[A-Za-z0-9_])?", re.ASCII)
_ADDRESS = re.compile(r"(?:\[(?P<six>[0-9A-Fa-f:.]+(?:%[\w.-]+)?)\]|(?P<host>[^\[\]:]*)):(?P<port>\d{1,5})", re.ASCII)


def host_and_port(address: str) -> tuple[str, int]:
    """Split "HOST:PORT". An IPv6 host must be in brackets, and is returned without them. Raises ValueError."""
    found = _ADDRESS.fullmatch(address)
    if found is None or int(found["port"]) > 65535 or not (found["six"] or _HOST.fullmatch(found["host"])):
        raise ValueError(f'{address!r} is not HOST:PORT; write one like "10.0.0.1:4646" or "[::1]:4646"')
    return found["six"] or found["host"], int(found["port"])


def join_address(host: str, port: object) -> str:
    """Join a host and a port to "HOST:PORT". An IPv6 host is put in brackets."""
    return f"[{host}]:{port}" if ":" in host and not host.startswith("[") else f"{host}:{port}"


def is_loopback(host: str) -> bool:
    """Return whether a listener on `host` is reachable only from this machine. Of host names, only `localhost`
    counts."""
    try:
        return host == "localhost" or ipaddress.ip_address(host.partition("%")[0]).is_loopback
    except ValueError:
        return False
