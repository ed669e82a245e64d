"""Asks a driver for its name, the services of its socket, and the storage's name for this host."""

from __future__ import annotations

from typing import Any, Protocol

import msgspec

from volstore.csi.calls import CallFailed, shown

TIMEOUT_SECONDS = 5.0
"""The time limit of each of these calls."""
NODE_INFO_SECONDS = 60.0
"""Except for NodeGetInfo, for which drivers ask their storage."""
_LONGEST_NAME = 63
_LONGEST_ID = 256
"""Bytes of an ID: CSI says 128 for strings, Nomad and others take more."""
_LONGEST_TOPOLOGY = 4096
"""Characters of all keys and values, as CSI allows for a map."""
_LONGEST_KEY = 256


class Fingerprint(msgspec.Struct, frozen=True, kw_only=True):
    """`controller` and `node`: the services at this socket; the plugin as a whole may have more."""

    provider: str
    version: str
    controller: bool
    node: bool
    plugin_services: frozenset[str] = frozenset()
    expansion: frozenset[str] = frozenset()
    controller_rpcs: frozenset[str] = frozenset()
    node_rpcs: frozenset[str] = frozenset()
    node_id: str = ""
    max_volumes: int = 0
    topology: dict[str, str] | None = None

    @property
    def attaches(self) -> bool:
        """Whether volumes must be attached to a node before it can stage them."""
        return "PUBLISH_UNPUBLISH_VOLUME" in self.controller_rpcs

    @property
    def stages(self) -> bool:
        return "STAGE_UNSTAGE_VOLUME" in self.node_rpcs


class BadDriver(Exception):
    """A driver whose answers break the specification in a way that volstore can't work with."""


class Calls(Protocol):
    """The part of `calls.Driver` that is needed here."""

    async def call(self, name: str, request: dict[str, Any], *, timeout_seconds: float) -> dict[str, Any]: ...


async def take_fingerprint(driver: Calls, *, as_controller: bool = True, as_node: bool = True) -> Fingerprint:
    """Raises CallFailed and BadDriver. Many drivers offer both services on each host, although only one works there:
    the operator may rule out the other."""
    info = await _ask(driver, "GetPluginInfo")
    name = info.get("name", "")
    if not name or len(name.encode()) > _LONGEST_NAME or not name.isprintable():
        raise BadDriver(f"GetPluginInfo: a name of 1 to {_LONGEST_NAME} bytes is needed, the driver says {name[:80]!r}")
    plugin = await _ask(driver, "GetPluginCapabilities")
    services = _named(plugin, "service")
    # The plugin's capabilities cover all its processes. Only a call shows whether this socket has a service.
    controls = as_controller and "CONTROLLER_SERVICE" in services
    controller_rpcs = await _served(driver, "ControllerGetCapabilities") if controls else None
    node_rpcs = await _served(driver, "NodeGetCapabilities") if as_node else None
    if controller_rpcs is None and node_rpcs is None:
        wanted = ["csi.v1.Controller"] * as_controller + ["csi.v1.Node"] * as_node
        raise BadDriver(f"the driver doesn't serve {' or '.join(wanted)}")
    node: dict[str, Any] = {}
    if node_rpcs is not None:
        try:
            node = await driver.call("NodeGetInfo", {}, timeout_seconds=NODE_INFO_SECONDS)
        except CallFailed as error:
            if error.code != "UNIMPLEMENTED" or "PUBLISH_UNPUBLISH_VOLUME" in (controller_rpcs or ()):
                raise
    node_id = node.get("node_id", "")
    if len(node_id.encode()) > _LONGEST_ID or not node_id.isprintable():
        raise BadDriver(f"NodeGetInfo: node_id has at most {_LONGEST_ID} bytes and no control characters")
    return Fingerprint(
        provider=name,
        version=shown(info.get("vendor_version", "").strip())[:_LONGEST_ID],
        controller=controller_rpcs is not None,
        node=node_rpcs is not None,
        plugin_services=services,
        expansion=_named(plugin, "volume_expansion"),
        controller_rpcs=controller_rpcs or frozenset(),
        node_rpcs=node_rpcs or frozenset(),
        node_id=node_id,
        max_volumes=max(0, node.get("max_volumes_per_node", 0)),
        topology=_topology(node),
    )


def _topology(node: dict[str, Any]) -> dict[str, str] | None:
    """Raises BadDriver: the registry would refuse the whole node, with its other plugins."""
    if "accessible_topology" not in node:
        return None
    segments: dict[str, str] = node["accessible_topology"].get("segments", {})
    size = sum(len(key) + len(value) for key, value in segments.items())
    if size > _LONGEST_TOPOLOGY or any(len(key) > _LONGEST_KEY or not key.isprintable() for key in segments):
        raise BadDriver(
            f"NodeGetInfo: accessible_topology has at most {_LONGEST_TOPOLOGY} characters, and keys of at most "
            f"{_LONGEST_KEY} printable ones"
        )
    return segments


async def probe(driver: Calls) -> bool:
    """Whether the driver has finished starting. Without a statement it has. Raises CallFailed."""
    ready = (await _ask(driver, "Probe")).get("ready")
    return ready is None or ready.get("value", False)


async def _ask(driver: Calls, name: str) -> dict[str, Any]:
    return await driver.call(name, {}, timeout_seconds=TIMEOUT_SECONDS)


async def _served(driver: Calls, name: str) -> frozenset[str] | None:
    """The capabilities of a service, or None if it isn't served here."""
    try:
        return _named(await _ask(driver, name), "rpc")
    except CallFailed as error:
        if error.code == "UNIMPLEMENTED":
            return None
        raise


def _named(answer: dict[str, Any], member: str) -> frozenset[str]:
    """Drivers may repeat capabilities, and send unknown ones (kept as numbers) or UNKNOWN."""
    kinds = {item[member].get("type") for item in answer.get("capabilities", ()) if member in item}
    return frozenset(kind for kind in kinds if isinstance(kind, str) and kind != "UNKNOWN")
