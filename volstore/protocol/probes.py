"""What a server tells a client about itself: whether it is worth waiting for, and which cluster it belongs to."""

from typing import NamedTuple, Self

READY = "/v1/agent/health/ready"
"""This question needs no token."""
SOCKET_HEADER = "X-Volstore-Socket"
"""In this header, the answer to READY names the IP:PORT at which the server has accepted the connection. A client that
has connected to another address learns from it that a proxy stands between them."""
MEMBERS_HEADER = "X-Volstore-Members"
"""If a request has this header, the answer has a checksum of the servers' addresses in it. When that changes, a client
reads the addresses again."""
CLUSTER_HEADER = "X-Volstore-Cluster"
"""Each answer has this header. A client repeats the header of the latest successor that it has seen, and a predecessor
of that cluster then refuses the request before it has any effect."""
TAKEOVER, END_OF_LOG = "takeover", "end"
"""A retired server saves backups `as_of` these two moments. What lies between them, its successor may lack."""


class Lineage(NamedTuple):
    """A cluster's ID, the ID of the `first` cluster from which it descends, and how many takeovers lie between them.
    `is_learner` describes the server that has answered."""

    id: str
    first: str
    takeovers: int
    is_learner: bool = False

    def header(self) -> str:
        role = "learner" if self.is_learner else "voter"
        return f"id={self.id}; first={self.first}; takeovers={self.takeovers}; role={role}"

    @classmethod
    def of(cls, header: str) -> Self | None:
        """Read the header. Returns None if it has another form."""
        said = dict(part.strip().partition("=")[::2] for part in header.split(";"))
        try:
            return cls(said["id"], said["first"], int(said["takeovers"]), said.get("role") == "learner")
        except KeyError, ValueError:
            return None

    def succeeds(self, other: Lineage) -> bool:
        return self.first == other.first and self.id != other.id and self.takeovers > other.takeovers
