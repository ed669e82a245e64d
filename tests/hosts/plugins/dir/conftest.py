"""The plugin's tests use the node agent's world."""

from tests.hosts.csi.world import world

__all__ = ["world"]
