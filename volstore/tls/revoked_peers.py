"""Refuses revoked certificates, of servers and of clients, also on connections that are open already.

OpenSSL can check lists itself, but refuses everybody once a list is missing or outdated. This checks at the same
moment, the end of the handshake, before any data is exchanged.
"""

from __future__ import annotations

import ssl
import time
from typing import Any, ClassVar

import structlog
from cryptography import x509

from volstore.tls.revocation import CertificateId, holder_of, id_of

REMEMBERED = 3600.0
"""Seconds for which a refused certificate counts as a problem in this node's health."""

_REVOKED = 23
"""OpenSSL's X509_V_ERR_CERT_REVOKED."""

_log = structlog.get_logger("volstore.tls")


class Revocations:
    """The revoked certificates, shared by all TLS contexts of a process."""

    def __init__(self, revoked: frozenset[CertificateId] = frozenset()) -> None:
        self.revoked = revoked
        """May be replaced at any time. A connection with a revoked certificate ends with its next byte."""
        self._refused: dict[CertificateId, tuple[str, float]] = {}

    def refused(self) -> tuple[str, ...]:
        """The names in the revoked certificates refused in the last hour."""
        since = time.monotonic() - REMEMBERED
        return tuple(sorted({holder for holder, last in self._refused.values() if last > since}))

    def guard(self, context: ssl.SSLContext) -> None:
        """Check the peer of each connection with this `context`."""
        context.sslobject_class = type("Guarded", (_Guarded,), {"revocations": self})
        context.sslsocket_class = type("GuardedSocket", (_GuardedSocket,), {"revocations": self})

    def check(self, id: CertificateId | None, holder: str) -> None:
        """Raises ssl.SSLCertVerificationError for a revoked certificate, and notes that it was used."""
        if id is None or id not in self.revoked:
            return
        if id not in self._refused:
            _log.warning("revoked_certificate_refused", holder=holder, serial=f"{id.serial:x}")
        self._refused[id] = holder, time.monotonic()
        error = ssl.SSLCertVerificationError(1, f"the certificate of {holder} was revoked")
        error.verify_code = _REVOKED
        raise error


def _shown(certificate: bytes | None) -> tuple[CertificateId | None, str]:
    """The identity and the holder of the other side's certificate."""
    if certificate is None:
        return None, ""
    found = x509.load_der_x509_certificate(certificate)
    return id_of(found), holder_of(found)


class _Guarded(ssl.SSLObject):
    """A connection of an event loop: those call these methods, and close it when one raises an SSLError."""

    revocations: ClassVar[Revocations]
    _who: tuple[CertificateId | None, str] = None, ""

    def do_handshake(self) -> None:
        super().do_handshake()
        self._who = _shown(self.getpeercert(True))
        self.revocations.check(*self._who)

    def read(self, len: int = 1024, buffer: Any = None) -> Any:
        self.revocations.check(*self._who)
        return super().read(len, buffer)

    def write(self, data: Any) -> int:
        self.revocations.check(*self._who)
        return super().write(data)


class _GuardedSocket(ssl.SSLSocket):
    """A connection that blocks, for one request: its certificate is checked once."""

    revocations: ClassVar[Revocations]

    def do_handshake(self, block: bool = False) -> None:
        super().do_handshake(block)
        self.revocations.check(*_shown(self.getpeercert(True)))
