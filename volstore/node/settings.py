"""The settings of `volstore node run`, from defaults, a TOML file, VOLSTORE_NODE_* variables and flags; later sources
take precedence."""

from __future__ import annotations

import socket
import tomllib
from collections.abc import Mapping
from dataclasses import dataclass, field, fields
from pathlib import Path
from typing import Any

from volstore.client import BadAddress
from volstore.client.connection import servers_of
from volstore.node.plugins.plugins import PluginChoices, PluginDirectory, PluginSettings
from volstore.node.reconcile.paths import BASE

DEFAULT_STATE = Path("/var/lib/volstore/node")
DEFAULT_SOCKET = Path("/run/volstore/node.sock")
DEFAULT_SERVER = "http://127.0.0.1:4646"
_PREFIX = "VOLSTORE_NODE_"
_CHOICES = tuple(one.name for one in fields(PluginChoices))
LISTS = ("servers", "plugins", "meta", *_CHOICES)


class SettingsError(Exception):
    """The agent can't be started like this; the text says what would be right."""


@dataclass(frozen=True, slots=True, kw_only=True)
class NodeSettings:
    """`servers` are URLs of members of the registry. `plugins` by their IDs. `token_file` has a token with the right
    node:write, needed until the node is registered. Certificates are in PEM. `name` and `datacenter` are for people.
    Pool, class and `meta` are for the placement of host volumes. These are made in `host_volumes_dir`, by mkdir or by
    programs in `host_volume_plugin_dir`."""

    servers: tuple[str, ...] = (DEFAULT_SERVER,)
    plugins: Mapping[str, PluginSettings] = field(default_factory=dict)
    plugin_dir: PluginDirectory | None = None
    device_dir: Path = Path("/dev/volstore")
    state_dir: Path = DEFAULT_STATE
    base_dir: str = BASE
    socket: Path = DEFAULT_SOCKET
    name: str = ""
    datacenter: str = "dc1"
    node_class: str = ""
    node_pool: str = "default"
    meta: Mapping[str, str] = field(default_factory=dict)
    host_volumes_dir: Path = DEFAULT_STATE.parent / "host-volumes"
    host_volume_plugin_dir: Path = DEFAULT_STATE.parent / "host-volume-plugins"
    token_file: Path | None = None
    ca_file: Path | None = None
    cert_file: Path | None = None
    key_file: Path | None = None


_PATHS = (
    "device_dir",
    "state_dir",
    "socket",
    "host_volumes_dir",
    "host_volume_plugin_dir",
    "token_file",
    "ca_file",
    "cert_file",
    "key_file",
)
NAMES = (*(one.name for one in fields(NodeSettings)), *_CHOICES)


def load(flags: Mapping[str, Any], environ: Mapping[str, str], config_file: str | None) -> NodeSettings:
    """Read all sources. Empty flags and variables count as not given. Lists in variables have commas. Raises
    SettingsError."""
    given: dict[str, Any] = {}
    if config_file:
        given |= _of_file(Path(config_file))
    for name in NAMES:
        if value := environ.get(_PREFIX + name.upper()):
            given[name] = value.split(",") if name in LISTS else value
        if flags.get(name):
            given[name] = list(flags[name]) if name in LISTS else flags[name]
    return _checked(given)


def _of_file(path: Path) -> dict[str, Any]:
    try:
        found = tomllib.loads(path.read_text())
    except OSError as error:
        raise SettingsError(f"{path} can't be read: {error.strerror}") from None
    except (tomllib.TOMLDecodeError, UnicodeDecodeError) as error:
        raise SettingsError(f"{path} is no TOML: {error}") from None
    for name, value in found.items():
        if name not in NAMES:
            raise SettingsError(f"{path}: unknown setting {name!r}, one of: {', '.join(NAMES)}")
        wanted = list if name in LISTS else str
        if name in ("plugins", "meta") and isinstance(value, dict):
            found[name] = [f"{plugin_id}={path_}" for plugin_id, path_ in value.items()]
        elif not isinstance(value, wanted) or not all(isinstance(item, str) for item in value):
            raise SettingsError(f"{path}: {name} must be {'a list of texts' if wanted is list else 'a text'}")
    return found


def _checked(given: Mapping[str, Any]) -> NodeSettings:
    chosen = {name: frozenset[str](given.get(name, ())) for name in _CHOICES}
    choices = PluginChoices(**chosen)
    if both := choices.node_only & choices.controller_only:
        raise SettingsError(f"plugin {min(both)} is in node_only and in controller_only: name it in one, or in neither")
    plugins: dict[str, PluginSettings] = {}
    for text in given.get("plugins", ()):
        plugin_id, separator, path = str(text).partition("=")
        path = path.removeprefix("unix://")
        if not separator or not plugin_id or not path.startswith("/"):
            raise SettingsError(f"plugin {text!r}: write it as ID=/path/of/csi.sock")
        if plugin_id in plugins:
            raise SettingsError(f"plugin {plugin_id!r} is given twice")
        plugins[plugin_id] = choices.settings(plugin_id, path)
    directory = None
    if given.get("plugin_dir"):
        directory = PluginDirectory(Path(given["plugin_dir"]).absolute(), choices)
    elif unknown := {id for ids in chosen.values() for id in ids} - plugins.keys():
        raise SettingsError(f"no plugin {', '.join(sorted(unknown))} is given: give it, as ID=/path/of/csi.sock")
    try:
        servers = servers_of(",".join(map(str, given.get("servers") or (DEFAULT_SERVER,))))
    except BadAddress as error:
        raise SettingsError(str(error)) from None
    paths = {name: Path(given[name]) for name in _PATHS if given.get(name)}
    meta: dict[str, str] = {}
    for text in given.get("meta", ()):
        key, separator, value = str(text).partition("=")
        if not separator or not key:
            raise SettingsError(f"meta {text!r}: write it as KEY=VALUE")
        meta[key] = value
    # The state directory is for root only, but the volumes' users need access here.
    beside = paths.get("state_dir", DEFAULT_STATE).parent
    paths.setdefault("host_volumes_dir", beside / "host-volumes")
    paths.setdefault("host_volume_plugin_dir", beside / "host-volume-plugins")
    if bool(given.get("cert_file")) != bool(given.get("key_file")):
        raise SettingsError("cert_file and key_file go together")
    return NodeSettings(
        servers=servers,
        plugins=plugins,
        plugin_dir=directory,
        base_dir=str(given.get("base_dir") or BASE),
        name=str(given.get("name") or socket.gethostname()),
        datacenter=str(given.get("datacenter") or "dc1"),
        node_class=str(given.get("node_class") or ""),
        node_pool=str(given.get("node_pool") or "default"),
        meta=meta,
        **paths,
    )
