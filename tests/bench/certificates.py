"""Certificates for both peers' mutual TLS between nodes, made as `volstore tls` makes them."""

import datetime
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from tests.process.agents import Agent, agents
from volstore.tls.certificates import Made, Role, create_authority, create_certificate


class Certificates:
    """An authority of its own in `folder`, with the certificates that it signs."""

    def __init__(self, folder: Path) -> None:
        self._folder = folder / "tls"
        self._folder.mkdir()
        self._now = datetime.datetime.now(datetime.UTC)
        self._authority = create_authority(self._folder, now=self._now)
        self._made: dict[str, Made] = {}

    @property
    def authority(self) -> Path:
        return self._authority.certificate

    def server(self, name: str) -> Made:
        """A certificate for 127.0.0.1, valid for servers and clients."""
        if name not in self._made:
            ca, key = self._authority.certificate, self._authority.key
            self._made[name] = create_certificate(self._folder, Role.SERVER, name, ca=ca, ca_key=key, now=self._now)
        return self._made[name]

    def flags(self, name: str) -> list[str]:
        own = self.server(name)
        return [
            "--ca-cert",
            str(self.authority),
            "--tls-cert-file",
            str(own.certificate),
            "--tls-key-file",
            str(own.key),
        ]


@contextmanager
def secured_agents(folder: Path, count: int, *flags: str) -> Iterator[list[Agent]]:
    """As `agents`, with mutual TLS between the nodes; their HTTP stays plain."""
    certificates = Certificates(folder)
    with agents(folder, count, *flags) as nodes:
        for node in nodes:
            node.flags += certificates.flags(node.name)
        yield nodes
