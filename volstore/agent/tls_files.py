"""Checks a node's certificates, and makes its TLS contexts of them."""

from __future__ import annotations

import datetime
import ssl

from cluster.net.tcp import TlsContexts
from volstore.agent.tls import Tls, TlsError, TlsFiles
from volstore.certificates import (
    ROLES,
    CertificateError,
    Role,
    identifies,
    issued_by,
    names_of,
    read_certificates,
    role_name,
)
from volstore.revocation import CertificateId, id_of, read_revoked
from volstore.revoked_peers import Revocations

# For TLS 1.2: only forward secrecy and authenticated encryption. All ciphers of TLS 1.3 have both.
_CIPHERS = "ECDHE+AESGCM:ECDHE+CHACHA20"


def load_tls(
    files: TlsFiles,
    revocations: Revocations,
    *,
    name: str,
    region: str,
    verify_https_client: bool,
    now: datetime.datetime,
) -> Tls:
    """Read the files of the member `name`. Raises TlsError, also for files that other members would refuse."""
    member = role_name(Role.SERVER, region)
    expires, revoked = _check(files, name, region, member, now)
    contexts = [_context(files, server=server) for server in (True, False, True, False)]
    for context in contexts:
        revocations.guard(context)
    serving, dialling, https, client = contexts
    raft = TlsContexts(serving, dialling, member, ROLES)
    # The certificates name members, not hosts. The handshake of the log compares the names.
    raft.client.check_hostname = False
    https.verify_mode = ssl.CERT_REQUIRED if verify_https_client else ssl.CERT_NONE
    https.set_alpn_protocols(["http/1.1"])
    return Tls(raft, https, client, member, expires, revocations, revoked)


def _check(
    files: TlsFiles, name: str, region: str, member: str, now: datetime.datetime
) -> tuple[datetime.datetime, frozenset[CertificateId]]:
    """Check the files. Returns the end of our certificate, and the revoked certificates."""
    try:
        authorities = read_certificates(files.authorities)
        chain = read_certificates(files.certificate)
        issuers = [*authorities, *chain[1:]]  # intermediate authorities have lists, too
        revoked = read_revoked(files.revoked, issuers) if files.revoked is not None else frozenset()
    except CertificateError as error:
        raise TlsError(str(error)) from None
    proven = names_of(chain[0])
    if not identifies(name):
        raise TlsError(f"a node with TLS can't be called {name!r}: every server's certificate has that name")
    how = f"make one with `volstore tls cert create --server --name {name} --region {region}`"
    for wanted, why in ((name, "this node's name"), (member, "the role of a server")):
        if wanted not in proven:
            shown = ", ".join(sorted(proven)) or "no name at all"
            raise TlsError(f"{files.certificate} proves {shown}, but not {wanted!r}, {why}: {how}")
    if not issued_by(chain, authorities):
        raise TlsError(f"{files.certificate} is not signed by an authority in {files.authorities}: {how}")
    expires = min(certificate.not_valid_after_utc for certificate in chain)
    if expires <= now:
        raise TlsError(f"{files.certificate} expired on {expires:%Y-%m-%d}: {how}")
    if id_of(chain[0]) in revoked:
        raise TlsError(f"{files.certificate} was revoked: {how}")
    return expires, revoked


def _context(files: TlsFiles, *, server: bool) -> ssl.SSLContext:
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER if server else ssl.PROTOCOL_TLS_CLIENT)
    context.minimum_version = ssl.TLSVersion.TLSv1_2
    context.options |= ssl.OP_NO_RENEGOTIATION | ssl.OP_NO_COMPRESSION
    context.verify_mode = ssl.CERT_REQUIRED
    try:
        context.set_ciphers(_CIPHERS)
        context.load_verify_locations(files.authorities)
        context.load_cert_chain(files.certificate, files.key, _no_password)
    except ssl.SSLError as error:
        raise TlsError(
            f"{files.key} isn't the key of {files.certificate}, or can't be read as a key ({error.reason or error})"
        ) from None
    except OSError as error:
        raise TlsError(f"can't read {files.key}: {error.strerror}") from None
    return context


def _no_password() -> str:
    """Without this callback OpenSSL would prompt at the terminal, and the start would hang."""
    raise TlsError(
        "the key is encrypted with a password: give the node a key without one, in a file that only it can read"
    )
