"""What the parts of the bench are told."""

from dataclasses import dataclass


@dataclass(frozen=True, slots=True)
class Options:
    """`__main__.py` explains them."""

    rounds: int
    seconds: int
    scale: float
    largest: int
    most_mounts: int
    fleet_seconds: int
    nomad: str
    etcd: list[str]
    hostpath: str | None

    def scaled(self, number: int) -> int:
        return max(1, round(number * self.scale))
