"""Groups clients by address, for limits."""

from __future__ import annotations

import ipaddress
from functools import lru_cache

_IPV6_PREFIX = 64
"""The prefix length of one client's IPv6 network: it may use any address in it."""


@lru_cache(maxsize=4096)
def client_of(address: str) -> str:
    """An IPv4 address as it is, the /64 network of an IPv6 address, and anything else unchanged."""
    if ":" not in address:
        return address
    try:
        found = ipaddress.IPv6Address(address.partition("%")[0])
    except ValueError:
        return address
    if found.ipv4_mapped is not None:
        return str(found.ipv4_mapped)
    return address if found.is_loopback else str(ipaddress.IPv6Network((found, _IPV6_PREFIX), strict=False))
