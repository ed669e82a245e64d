"""The keys that members share: each member gets all, no outsider gets a new one, and none is lost."""

from dataclasses import replace
from unittest.mock import Mock

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from cluster.sealing import Keyring
from tests import chance
from tests.registry.core.machine import Machine
from tests.registry.http.registry import SERVER, InProcessRegistry
from volstore.registry.backup.token_secrets import TokenSecrets
from volstore.registry.core.acl.commands import PutClusterKeys
from volstore.registry.core.acl.rows import KeyHolder
from volstore.registry.http.errors import ApiError
from volstore.registry.server.leader.cluster_keys import KeySharing, next_change, opened


def ring() -> Keyring:
    return Keyring([chance.some_bytes(32)])


def settle(machine: Machine, members: dict[str, Keyring]) -> None:
    """All propose at once, round by round."""
    for _ in range(3 * len(members)):
        keys = machine.state.access.cluster_keys
        changes = [change for name, own in members.items() if (change := next_change(keys, own, name, members))]
        if not changes:
            return
        assert [machine.do(change).status for change in changes] == [200] + [409] * (len(changes) - 1)
    raise AssertionError("they don't come to rest")


@settings(max_examples=20, deadline=None)
@given(st.lists(st.tuples(st.sampled_from(("join", "leave", "rotate")), st.sampled_from("abc")), max_size=6))
def test_members_open_every_key_and_former_ones_no_new_one(steps: list[tuple[str, str]]) -> None:
    machine, members = Machine(), {"a": ring(), "b": ring()}
    settle(machine, members)
    for what, name in steps:
        before = opened(machine.state.access.cluster_keys, next(iter(members.values())))
        former, key = members.pop(name, None), chance.some_bytes(32)
        if former is not None and (what == "rotate" or not members):
            members[name] = Keyring([key, *former._keys.values()])
        elif what != "leave":
            members[name] = Keyring([key])
        settle(machine, members)
        if name in members:
            members[name] = Keyring([key])
        keys, backup = machine.restored().state.access.cluster_keys, b"".join(machine.fsm.capture().chunks())
        for own in members.values():
            known = opened(keys, own)
            assert known.items() >= before.items()
            assert known[keys.current] not in backup
        if former is not None:
            assert (opened(keys, former), keys.current in before) == ({}, False)


def test_another_cluster_keeps_the_copies_until_it_gets_a_key_of_the_first() -> None:
    machine, old = Machine(), chance.some_bytes(32)
    settle(machine, {"a": Keyring([old])})
    first, members = machine.state.access.cluster_keys.current, {"a": ring(), "x": ring()}
    settle(machine, members)
    assert first not in opened(machine.state.access.cluster_keys, members["a"])
    members["x"].use([chance.some_bytes(32), old])
    settle(machine, members)
    assert first in opened(machine.state.access.cluster_keys, members["a"])


def member(registry: InProcessRegistry, name: str, disks: str = "01") -> KeySharing:
    """One of the members a, b and c, with a key of its own."""
    servers = tuple(replace(SERVER, name=one, incarnation=disks) for one in "abc")
    seen = Mock(wraps=registry, state=registry.state)
    seen.cluster.return_value = replace(registry.cluster(), name=name, servers=servers)
    return KeySharing(seen, ring())


async def test_nothing_is_sealed_until_a_majority_has_the_key() -> None:
    registry, backup_keys = InProcessRegistry(), Keyring()
    sharing = member(registry, "a")
    secrets = TokenSecrets(backup_keys, sharing)
    assert await sharing.step()
    with pytest.raises(ApiError, match="share no key"):
        secrets.seal("t", "secret")
    assert await member(registry, "b").step()
    copy = secrets.seal("t", "secret")
    backup_keys.use([chance.some_bytes(32)])
    assert secrets.open("t", copy) == TokenSecrets(backup_keys).open("t", secrets.seal("t", "secret")) == "secret"


async def test_after_a_restore_namesakes_in_the_first_cluster_get_no_new_key_and_make_no_majority() -> None:
    registry = InProcessRegistry()
    namesake, restored = member(registry, "b"), member(registry, "a", disks="02")
    assert await namesake.step()
    assert await restored.step()
    assert restored.opening().current not in namesake.opening().ids
    with pytest.raises(ApiError, match="share no key"):
        restored.sealing()


@pytest.mark.parametrize("flaw", ["a cut copy", "another key's ID"])
async def test_a_damaged_copy_hinders_no_new_secret(flaw: str) -> None:
    registry = InProcessRegistry()
    first, second = member(registry, "a"), member(registry, "b")
    await first.step()
    keys = registry.state.access.cluster_keys
    holder, (id, copy) = keys.holders[0], keys.holders[0].copies[0]
    id, copy = (id, copy[:-1]) if flaw == "a cut copy" else (id ^ 1, copy)
    registry.apply(PutClusterKeys((KeyHolder(holder.name, holder.public_key, ((id, copy),)),), id, keys.modify_index))
    assert await first.step()
    assert await second.step()
    assert first.sealing().current == second.sealing().current
