"""Certificates for real servers, and a cluster that uses them."""

import datetime
import shutil
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.process.agents import Agent, agents
from volstore.tls.certificates import Role, create_authority, create_certificate

NOW = datetime.datetime.now(datetime.UTC)


def authority(folder: Path) -> Path:
    folder.mkdir()
    return create_authority(folder, now=NOW).certificate


def issue(ca: Path, role: Role, name: str, folder: Path, days: int = 365) -> None:
    """cert.pem and key.pem of `folder`, each replaced at once, the way a program that renews them does."""
    made = create_certificate(ca.parent, role, name, ca=ca, ca_key=ca.with_name("ca-key.pem"), days=days, now=NOW)
    folder.mkdir(exist_ok=True)
    made.certificate.replace(folder / "cert.pem")
    made.key.replace(folder / "key.pem")


def context(ca: Path, own: Path | None = None) -> ssl.SSLContext:
    """A client's context that trusts `ca` and presents the certificate in the folder `own`."""
    made = ssl.create_default_context(cafile=str(ca))
    if own is not None:
        made.load_cert_chain(own / "cert.pem", own / "key.pem")
    return made


@contextmanager
def secured(folder: Path, count: int, ca: Path) -> Iterator[list[Agent]]:
    with agents(folder, count, "--tls-http") as nodes:
        for node in nodes:
            own = folder / f"tls-{node.name}"
            issue(ca, Role.SERVER, node.name, own)
            shutil.copy(ca, own / "ca.pem")
            node.scheme = "https"
            node.flags = [*node.flags, "--ca-cert", f"{own}/ca.pem"]
            node.flags += ["--tls-cert-file", f"{own}/cert.pem", "--tls-key-file", f"{own}/key.pem"]
        yield nodes
