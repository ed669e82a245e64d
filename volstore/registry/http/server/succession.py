"""Refuses requests at a server whose cluster a takeover has replaced, and names the cluster in every answer."""

from collections.abc import Callable
from typing import NamedTuple

from volstore.protocol.probes import Lineage
from volstore.registry.http.errors import NoLeader
from volstore.registry.http.server.declaration import Admin, Endpoint, Local, Read


class Standing(NamedTuple):
    """`header` is what answers say of the cluster. `stop` says why another cluster has stopped this server, or is
    ""."""

    lineage: Lineage
    header: str
    stop: str = ""


class Succession:
    """A server without a log, as in tests, has no `standing`."""

    def __init__(self) -> None:
        self.standing: Callable[[], Standing] | None = None

    def header(self) -> str:
        """What an answer says of the cluster, or "" without a log."""
        return "" if self.standing is None else self.standing().header

    def check(self, endpoint: Endpoint, seen: str) -> str:
        """Return `header` if the request may go on, or raise NoLeader. `seen` is the request's header about the
        cluster.

        A stopped server still says what is wrong with it. What a client has seen refuses only that client's request.
        """
        if self.standing is None:
            return ""
        own, header, why = self.standing()
        if why and isinstance(endpoint, Local | Admin):
            return header
        if not why and seen and (other := Lineage.of(seen)) is not None and other.succeeds(own):
            why = (
                "this client has used a cluster that has taken over from this one. If that cluster is lost for good, "
                "restart the client. On a node, first remove the file `successor` from the node agent's state directory"
            )
        if why:
            raise NoLeader(may_happen=None if isinstance(endpoint, Read) else False, fault=why)
        return header
