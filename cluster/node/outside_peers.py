"""The outsiders that this node has admitted. `cluster.net.outsiders` has the rules, and the reasons for them."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Protocol

from cluster.net import outsiders
from cluster.net.outsiders import MOST_OUTSIDERS, Outsider, is_disk_of
from cluster.net.transport import Transport
from cluster.node.host import Host
from cluster.raft.membership import Configuration

_COMES_WITHIN = 4
"""Election time-outs within which an accepted outsider must be connected in both directions."""


class TransportHost(Host, Protocol):
    transport: Transport

    def later(self, seconds: float, work: Callable[[], None]) -> None:
        """Run `work` after so many seconds; an exception in it ends the node."""
        ...


class OutsidePeers:
    def __init__(self, host: TransportHost, changed: Callable[[], None]) -> None:
        """`changed` is called when an outsider is admitted, or dropped because it didn't connect."""
        self.admitted: dict[str, Outsider] = {}
        self.vouched = outsiders.Vouched()
        self._host = host
        self._changed = changed

    def admit(self, name: str, incarnation: bytes, meta: Mapping[str, str], inside: frozenset[str]) -> str | None:
        """The reason to refuse an outsider; None to accept it. `inside`: the members that may vouch for it."""
        host = self._host
        # No reason here may contain OTHER_DISK: it would stop members of older versions, which may be right.
        if (name, incarnation) in host.engine.configuration.removed:
            return f"{name!r} was removed from this cluster: empty its data directory, and add it again"
        if not self._has_no_leader() and name not in self.admitted:
            return f"{name!r} is none of the members that this node knows, which has a leader among them"
        there = host.transport.peer_info(name)
        if there is not None and there.incarnation != incarnation:
            return f"another {name!r} is connected to this node"
        outsider = outsiders.read_outsider(incarnation, meta)
        if isinstance(outsider, str):
            return outsider
        if name not in self.admitted and len(self.admitted) >= MOST_OUTSIDERS:
            return f"{MOST_OUTSIDERS} that this node doesn't know are connected already"
        if name not in self.admitted and not self.vouched.covers(name, incarnation, host.engine.configuration.voters):
            for peer in sorted((inside | self.admitted.keys()) & host.transport.connected()):
                host.send(peer, ["known?", name, incarnation])
            return (
                f"{name!r} is none of the members that this node knows, and none of these has vouched for it so far "
                "(are all of them gone? Then remove this node, empty its data directory, and add it again)"
            )
        self.admitted[name] = outsider
        host.transport.keep_only(name, incarnation)
        self._changed()
        # The log may name this peer at an earlier address, so add the one that it gives. This is for outsiders alone:
        # otherwise a removed member could give any address to members that don't know of its removal yet.
        host.transport.also_at(name, [outsider.address])
        self.expect(name)
        return None

    def expect(self, name: str) -> None:
        """Drop the outsider unless it connects soon: it must not occupy the name and address of a member."""
        host, outsider = self._host, self.admitted[name]

        def let_go() -> None:
            if self.admitted.get(name) is outsider and name not in host.transport.connected() and host.running:
                del self.admitted[name]
                self._changed()

        host.later(_COMES_WITHIN * host.options.timing.election_max, let_go)

    def asked_about(self, peer: str, name: str, incarnation: bytes) -> None:
        """A lagging member asks whether a peer of it is a member. Answer if it is one."""
        configuration = self._host.engine.configuration
        member = configuration.member(name)
        if member is not None and member.incarnation == incarnation:
            self._host.send(peer, ["known", configuration.index, name, incarnation])

    def told_of(self, index: int, name: str, incarnation: bytes) -> None:
        """A member says that configuration `index` names this disk: accept it when it connects again."""
        if index > self._host.engine.configuration.index:
            self.vouched.add(index, name, incarnation)

    def _has_no_leader(self) -> bool:
        """Whether this node has heard no leader for an election time-out. Its start counts as hearing one."""
        host, engine = self._host, self._host.engine
        if engine.leader is not None or engine.leads:
            return False
        if not engine.configuration.members:
            return True  # It waits to be added and knows no members.
        return host.loop.time() >= engine.last_contact + host.options.timing.election_max

    def listens(self, peer: str, kind: str) -> bool:
        """Whether to handle a message of this kind from the outsider `peer`."""
        if peer == self._host.engine.leader:
            return kind in outsiders.HEARD or kind in outsiders.ANSWERS
        return kind in outsiders.HEARD and self._has_no_leader()

    def follow(self, configuration: Configuration) -> dict[str, Outsider]:
        """Remove and return the outsiders that a new configuration names. Drop those without a later one."""
        self.vouched.follow(configuration.index)
        members = {}
        for name, outsider in list(self.admitted.items()):
            if is_disk_of(configuration.member(name), outsider.incarnation):
                members[name] = self.admitted.pop(name)
            elif outsider.configuration <= configuration.index:
                del self.admitted[name]
        return members
