"""Members that started at another address than the log has for them. They say so in their handshakes. No I/O."""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import replace

from cluster.raft.membership import Configuration

MOVES_TO = "moves_to"
"""Key of a handshake's meta: the address that the log should have for its sender."""


def second_copy(name: str, meta: Mapping[str, str], connected: Mapping[str, str]) -> str | None:
    """The reason to refuse a caller with `meta` while its member is connected, with the meta `connected`. A cloned
    machine has the right disk and certificate, and would take the place of the member that runs."""
    if meta.get(MOVES_TO) in (None, connected.get(MOVES_TO)):
        return None
    return f"{name!r} is still connected from another address: if this node runs on a copy of its disk, stop it"


class Moves:
    """The moves that members ask for, this node included. `card` is its meta for handshakes; it is changed in place.

    A node asks only until the log has named its address once since its start. A later change must not be undone: an
    operator made it, and is about to restart the node there.
    """

    def __init__(self, name: str, advertised: str, card: dict[str, str]) -> None:
        self._name = name
        self._advertised = advertised
        self._card = card
        self._arrived = False
        self._asked: dict[str, str] = {}

    def asked_by(self, name: str) -> str:
        """The address that a member asks for; "" if it doesn't ask."""
        return self._card.get(MOVES_TO, "") if name == self._name else self._asked.get(name, "")

    def heard(self, name: str, meta: Mapping[str, str]) -> None:
        """A member with the right disk has passed a handshake."""
        self._asked[name] = meta.get(MOVES_TO, "")

    def made(self, configuration: Configuration, name: str, address: str) -> Configuration:
        """The configuration with `name` at `address`. Members that have traded their addresses move in one change:
        each would wait for the next one otherwise. Raises LogError."""
        holders = {member.address: member.name for member in configuration.members}
        ring, wanted = {name: address}, address
        while (holder := holders.get(wanted)) is not None and holder not in ring:
            wanted = ring[holder] = self.asked_by(holder)
        if holder != name:
            return configuration.moved(name, address)
        return Configuration(tuple(replace(m, address=ring.get(m.name, m.address)) for m in configuration.members))

    def follow(self, before: Configuration | None, configuration: Configuration) -> None:
        """Forget the requests that a new configuration has met or overruled."""
        for was in before.members if before is not None else ():
            member = configuration.member(was.name)
            if member is None or member.address != was.address:
                self._asked.pop(was.name, None)
        own = configuration.member(self._name)
        if own is not None and own.address == self._advertised:
            self._arrived = True
            self._card.pop(MOVES_TO, None)
        elif own is not None and not self._arrived:
            self._card[MOVES_TO] = self._advertised
