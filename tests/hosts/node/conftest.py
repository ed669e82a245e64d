"""The node agent's tests share a world."""

from tests.hosts.csi.fleet import fleet
from tests.hosts.csi.world import world

__all__ = ["fleet", "world"]
