"""Finds out the scheme of servers whose addresses have none, on a node that has an authority.

Such a node should use HTTPS, or its secret would travel in clear text. But earlier versions took these addresses for
HTTP, so the same settings also work in clusters whose servers have no HTTPS. Without this check, an upgrade would cut
those nodes off from their servers.
"""

from __future__ import annotations

import http.client
from contextlib import closing
from dataclasses import replace

from volstore.node.settings import NodeSettings

_SECONDS = 2.0


def settled(settings: NodeSettings) -> NodeSettings:
    """The settings with HTTP if these servers have no HTTPS, and with a warning that asks for the scheme."""
    assumed = settings.assumed_https
    if not assumed:
        return settings
    answers = (_serves_plain_http(url.removeprefix("https://")) for url in assumed)
    if next((answer for answer in answers if answer is not None), False):
        servers = tuple(url.replace("https://", "http://", 1) if url in assumed else url for url in settings.servers)
        warning = "they answer over plain HTTP, so ca_file is not used and nothing is encrypted: write http://"
    else:
        servers, warning = settings.servers, "HTTPS is used, as ca_file is set: write https://, or else http://"
    warnings = (*settings.warnings, f"the addresses in servers have no scheme, and {warning}")
    return replace(settings, servers=servers, warnings=warnings)


def _serves_plain_http(address: str) -> bool | None:
    """None if the server doesn't answer. The request has no secret. A server with HTTPS refuses it with 400."""
    try:
        with closing(http.client.HTTPConnection(address, timeout=_SECONDS)) as connection:
            connection.request("GET", "/v1/status/leader")
            return connection.getresponse().status != 400
    except (OSError, http.client.HTTPException):
        return None
