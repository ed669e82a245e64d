"""Reads HTTPS_PROXY and NO_PROXY as Go's programs do, such as Nomad's client."""

import os
from contextlib import suppress
from ipaddress import ip_address, ip_network
from urllib.parse import urlsplit
lazy from urllib.request import proxy_bypass_environment  # type: ignore[attr-defined]

from volstore.common.addresses import is_loopback


def proxy_for(url: str) -> str | None:
    """Return the URL of the proxy through which `url` is reached. This machine is never reached through a proxy.
    aiohttp could read the variables itself, but would then also send the passwords in ~/.netrc."""
    parts, proxy = urlsplit(url), os.environ.get("https_proxy") or os.environ.get("HTTPS_PROXY")
    host = parts.hostname or ""
    if not proxy or is_loopback(host) or proxy_bypass_environment(parts.netloc) or _is_in_exempt_network(host):
        return None
    return proxy if "://" in proxy else f"http://{proxy}"


def _is_in_exempt_network(host: str) -> bool:
    """Python's own rule doesn't know entries such as 10.0.0.0/8."""
    for entry in (os.environ.get("no_proxy") or os.environ.get("NO_PROXY", "")).split(","):
        with suppress(ValueError):  # The host or the entry is a name.
            if ip_address(host) in ip_network(entry.strip(), strict=False):
                return True
    return False
