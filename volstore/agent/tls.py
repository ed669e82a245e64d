"""A node's TLS contexts, made from its files: for the log, for HTTPS, and for requests to other members."""

from __future__ import annotations

import datetime
import ssl
from pathlib import Path
from typing import TYPE_CHECKING

import structlog
from msgspec import Struct

from cluster.net.tcp import TlsContexts
from volstore.agent.config import AgentConfig
from volstore.http.server.members import MembersClient

if TYPE_CHECKING:
    from volstore.revocation import CertificateId
    from volstore.revoked_peers import Revocations

_EXPIRES_SOON = datetime.timedelta(days=30)

_log = structlog.get_logger("volstore.tls")


class TlsError(Exception):
    """A file can't be used; the text names it and says what would be right."""


class TlsFiles(Struct, frozen=True):
    """PEM files: the trusted authorities (two while one is replaced), our certificate with its chain, our key, and
    their lists of revoked certificates, if there are any."""

    authorities: Path
    certificate: Path
    key: Path
    revoked: Path | None = None


class Tls(Struct, frozen=True):
    """Contexts for new connections. They refuse the certificates in `revocations`, which all contexts of a node
    share. `revoked`: its next content, set by `enforce`.

    `expires` is the earliest end of our certificate and its authorities, the root included. `expiring_authority` names
    the authority that ends then; it is "" if all outlast our certificate.

    `members_host` is the DNS name in every member's certificate. HTTPS requests to members check it, not the host.
    """

    raft: TlsContexts
    https: ssl.SSLContext
    client: ssl.SSLContext
    members_host: str
    expires: datetime.datetime
    revocations: Revocations
    revoked: frozenset[CertificateId]
    expiring_authority: str = ""

    def enforce(self) -> None:
        """Refuse revoked certificates from now on, also on open connections."""
        self.revocations.revoked = self.revoked


def tls_of(config: AgentConfig, before: Tls | None = None) -> Tls | None:
    """Read the files in `config`; None if it has none. `before`: the node's previous contexts. Raises TlsError."""
    authorities, certificate, key = config.tls_ca_file, config.tls_cert_file, config.tls_key_file
    if authorities is None or certificate is None or key is None:
        return None
    # Here: X.509 takes a twentieth of a start, and a node without TLS never needs it.
    from volstore.agent.tls_files import load_tls
    from volstore.revoked_peers import Revocations

    now = datetime.datetime.now(datetime.UTC)
    verify, files = config.tls_verify_https_client, TlsFiles(authorities, certificate, key, config.tls_crl_file)
    revocations = before.revocations if before is not None else Revocations()
    return load_tls(files, revocations, name=config.name, region=config.region, verify_https_client=verify, now=now)


def warn_of_expiry(tls: Tls, config: AgentConfig) -> None:
    """Log a warning from thirty days before our certificate, or one of its authorities, expires."""
    left = tls.expires - datetime.datetime.now(datetime.UTC)
    if left < _EXPIRES_SOON:
        file, expires = str(config.tls_cert_file), f"{tls.expires:%Y-%m-%d}"
        authority = {"authority": tls.expiring_authority} if tls.expiring_authority else {}
        _log.warning("certificate_expires_soon", file=file, expires=expires, days_left=left.days, **authority)


def members_client(config: AgentConfig, tls: Tls | None) -> MembersClient:
    """The client for requests to other members: HTTPS if `config` serves it, otherwise HTTP."""
    return MembersClient(tls.client, tls.members_host) if tls is not None and config.tls_http else MembersClient()
