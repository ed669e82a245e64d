"""`volstore operator diff` shows every field that a user can change, and no secret."""

from collections.abc import Callable

import pytest

from tests.registry.core.machine import Machine, claim, machine_with_plugin, volume
from volstore.registry.backup.differences import Difference, differences
from volstore.registry.core.acl.rows import BindingRule
from volstore.registry.core.history.commands import BoundHistory
from volstore.registry.core.history.table import HistoryBounds
from volstore.registry.core.nodes.commands import PutNodePool
from volstore.registry.core.nodes.rows import NodePool
from volstore.registry.core.volumes.commands import RegisterVolumes


def found(change: Callable[[Machine], object]) -> list[Difference]:
    """The differences after a change of the volume `v`, which a1 reads."""
    machine = machine_with_plugin()
    machine.done(RegisterVolumes((volume(secrets={"k": "hush"}),)))
    machine.claim("v", claim("a1"))
    before = machine.restored().state
    change(machine)
    return list(differences(before, machine.state))


@pytest.mark.parametrize(
    ("claims", "expected"),
    [
        ((claim("a1"),), []),
        ((claim("a1", mode=1),), [("claimed", "to write by allocation a1 on node n1")]),
        ((claim("a1", "n2"),), [("claimed", "to read by allocation a1 on node n2")]),
        ((claim("a1", mode=2),), [("released", "to read by allocation a1 on node n1")]),
        ((), [("released", "to read by allocation a1 on node n1")]),
        ((claim("a1"), claim("a2", mode=2)), [("changed", "being detached: released claim of allocation a2")]),
    ],
)
def test_each_change_of_a_claim_is_one(claims: tuple[object, ...], expected: list[tuple[str, str]]) -> None:
    told = found(lambda machine: machine.claim("v", *claims))  # type: ignore[arg-type]
    assert told == [Difference("volume", "default/v", *one) for one in expected]


def test_every_field_that_users_set_is_compared() -> None:
    rule = BindingRule(
        id="r1",
        method="sso",
        bind_type="management",
        create_time=0,
        modify_time=0,
        create_index=0,
        modify_index=0,
    )

    def change(machine: Machine) -> None:
        machine.state.access.rules.put(rule)
        machine.done(PutNodePool(NodePool(name="gpu")))
        machine.done(BoundHistory(HistoryBounds(changes=9)))

    assert found(change) == [
        Difference("node pool", "gpu", "added"),
        Difference("binding rule", "r1", "added"),
        Difference("setting", "history", "changed", "changes: 64 → 9"),
    ]


def test_secrets_are_not_shown() -> None:
    told = found(lambda machine: machine.done(RegisterVolumes((volume(secrets={"k": "other"}),))))
    assert told == [Difference("volume", "default/v", "changed", "secrets: changed")]
