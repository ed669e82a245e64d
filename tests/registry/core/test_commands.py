"""Encoded commands: an unknown one stops the node, and no repr shows a secret."""

import importlib
import inspect
import pkgutil
import re

import msgspec
import pytest

from tests.registry.core.machine import Machine, machine_with_plugin, node, put_node, put_volumes, volume
from volstore.registry import core
from volstore.registry.core import codec
from volstore.registry.core.codec import Stamped, UnknownCommand, encode
from volstore.registry.core.commands import DECLARATIONS, Command
from volstore.registry.core.events import VolumeChanged
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.volumes.rows import MountOptions

SECRETIVE = volume(secrets={"password": "xyzzy"}, mount_options=MountOptions("ext4", ("password=xyzzy",)))


@pytest.mark.parametrize(
    "data",
    [
        b"",
        bytes([LEVEL + 1]) + encode(Stamped(1, put_node(node())))[1:],
        bytes([LEVEL]),
        bytes([LEVEL]) + b"\xff",
        bytes([LEVEL]) + msgspec.msgpack.encode([1, ["a-kind-of-tomorrow"], None]),
        bytes([LEVEL]) + msgspec.msgpack.encode([1, ["delete-node", "n1", "a field of tomorrow"], None]),
        bytes([LEVEL]) + msgspec.msgpack.encode([1, ["delete-node", "n1"], None, "a field of tomorrow"]),
        encode(Stamped(1, put_node(node()))) + b"\x00",
        encode(Stamped(1, put_node(node("n\xe9")))).replace(b"\xc3\xa9", b"\xff\xa9"),
    ],
)
def test_a_command_that_is_not_known_stops_the_node_and_changes_nothing(data: bytes) -> None:
    machine = machine_with_plugin()
    digest = machine.fsm.digest()
    with pytest.raises(UnknownCommand, match="this version of volstore"):
        machine.fsm.apply(data)
    assert machine.fsm.digest() == digest
    assert machine.state.index == 2


@pytest.mark.parametrize(
    "value",
    [
        SECRETIVE,
        SECRETIVE.mount_options,
        put_volumes("default", (SECRETIVE,)),
        Stamped(1, put_volumes("default", (SECRETIVE,))),
        VolumeChanged(SECRETIVE, SECRETIVE),
        put_node(node(secret_hash=b"xyzzy")),
    ],
    ids=lambda value: type(value).__name__,
)
def test_no_representation_shows_a_secret(value: object) -> None:
    assert "xyzzy" not in repr(value)
    assert "xyzzy" not in str(value)


def test_no_refusal_shows_a_secret() -> None:
    machine = Machine()
    for said in (SECRETIVE, msgspec.structs.replace(SECRETIVE, id="")):
        outcome = machine.register(said)
        assert outcome.status == 400
        assert "xyzzy" not in outcome.text


def test_every_command_of_the_core_is_declared_and_known_to_the_decoder() -> None:
    """A server would stop at a command whose module the decoder doesn't import."""
    names = [module.name for module in pkgutil.walk_packages(core.__path__, "volstore.registry.core.")]
    found = [one for name in names for one in vars(importlib.import_module(name)).values() if isinstance(one, type)]
    kinds = {one for one in found if issubclass(one, Command) and one.__struct_config__.tag}
    assert kinds == DECLARATIONS.keys()
    imported = re.findall(r"^import (volstore\S+)", inspect.getsource(codec), re.MULTILINE)
    assert {kind.__module__ for kind in kinds} == set(imported)


def test_no_command_inherits_from_another() -> None:
    """`isinstance` would take the one for the other. Commands share fields through a base without a tag."""
    assert [kind for kind in DECLARATIONS if any(base in DECLARATIONS for base in kind.__mro__[1:])] == []


def test_only_commands_of_earlier_releases_have_a_number() -> None:
    numbered = [kind for kind in DECLARATIONS if re.search(r"V\d+$", kind.__name__)]
    assert [kind for kind in numbered if ".legacy." not in kind.__module__] == []
