"""Constraints on the nodes of host volumes, by Nomad's operands."""

import re

import pytest
from msgspec.structs import replace

from tests.registry.core.machine import Machine, node
from volstore.registry.api.host_volumes.placement import Search, constraint_flaw, meets, place
from volstore.registry.core.host_volumes.commands import PutHostVolume
from volstore.registry.core.host_volumes.rows import Constraint, HostVolume
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import ReportedNode, reported
from volstore.registry.core.rules import Refusal


def search(pattern: str, text: str) -> bool:
    return re.search(pattern, text) is not None


NODE = replace(
    reported(node("n1", datacenter="dc1", name="first", node_class="fast")),
    node_pool="gpu",
    attributes={"os.name": "debian", "cpu.cores": "16", "v": "1.10.3", "pre": "1.2.0-beta1", "tags": "a, b,c"},
    meta={"rack": "r1"},
)


@pytest.mark.parametrize(
    ("left", "operand", "right", "met"),
    [
        ("${attr.os.name}", "=", "debian", True),
        ("${attr.os.name}", "is", "ubuntu", False),
        ("${attr.none}", "=", "", False),
        ("${attr.none}", "!=", "x", True),
        ("${meta.rack}", "not", "r1", False),
        ("${node.datacenter}", "==", "dc1", True),
        ("${node.class}", "=", "fast", True),
        ("${node.pool}", "=", "gpu", True),
        ("${node.unique.id}", "=", "n1", True),
        ("${node.unique.name}", "=", "first", True),
        ("${attr.cpu.cores}", ">", "9", True),  # as numbers
        ("${attr.cpu.cores}", "<=", "9", False),
        ("${attr.os.name}", "<", "e", True),
        ("${attr.none}", "<", "e", False),
        ("${attr.os.name}", "regexp", "^deb", True),
        ("${attr.v}", "version", ">= 1.9, < 2", True),
        ("${attr.v}", "version", "~> 1.10.1", True),
        ("${attr.v}", "version", "~> 1.9.0", False),
        ("${attr.v}", "semver", "!= 1.10.3", False),
        ("${attr.pre}", "version", ">= 1.2.0", False),
        ("${attr.os.name}", "version", ">= 1", False),
        ("${attr.tags}", "set_contains", "a,c", True),
        ("${attr.tags}", "set_contains", "a,d", False),
        ("${attr.tags}", "set_contains_any", "d,b", True),
        ("${meta.rack}", "is_set", "", True),
        ("${meta.none}", "is_not_set", "", True),
    ],
)
def test_constraints_are_judged_as_in_jobs(left: str, operand: str, right: str, met: bool) -> None:
    constraint = Constraint(left, right, operand)
    assert constraint_flaw(constraint) == ""
    assert meets(NODE, constraint, search, {}) is met


@pytest.mark.parametrize(
    ("constraint", "text"),
    [
        (Constraint("${attr.x}", "", "distinct_hosts"), "unknown constraint type"),
        (Constraint("${attr.x}", "", ""), "unknown constraint type"),
        (Constraint("${env.x}", "", "="), "is none of"),
        (Constraint("${node.color}", "", "="), "is none of"),
        (Constraint("", "x", "="), "No LTarget provided"),
        (Constraint("${attr.x}", "one", "version"), "Malformed constraint: one"),
    ],
)
def test_a_constraint_that_cannot_be_judged_says_why(constraint: Constraint, text: str) -> None:
    assert text in constraint_flaw(constraint)


def fit(id: str, **changes: object) -> ReportedNode:
    return replace(reported(node(id)), attributes={"plugins.host_volume.mkdir.version": "1"}, **changes)


def placed(machine: Machine, volume: HostVolume, search: Search = search) -> str | Refusal:
    """Where it is to be, at the end of all steps."""
    steps = place(machine.state, volume, search)
    while True:
        try:
            next(steps)
        except StopIteration as end:
            found: str | Refusal = end.value
            return found


def test_the_first_node_that_fits_gets_the_volume() -> None:
    machine = Machine()
    for one in (
        fit("a", status="down"),
        replace(fit("b"), attributes={}),
        fit("c", node_pool="gpu"),
        fit("d"),
        fit("e"),
    ):
        machine.done(ReportNode(one))
    volume = HostVolume(id="11111111-0000-4000-8000-000000000000", name="data", node_pool="default")
    assert placed(machine, volume) == "d"
    machine.done(PutHostVolume(replace(volume, node_id="d")))
    assert placed(machine, volume) == "e"
    assert placed(machine, replace(volume, node_pool="gpu")) == "c"
    refusal = placed(machine, replace(volume, constraints=(Constraint("${meta.x}", "1", "="),)))
    assert not isinstance(refusal, str)
    assert "1 nodes had existing volume, 1 nodes were in other node pools, 3 nodes were infeasible" in refusal.text
    pinned = placed(machine, replace(volume, node_id="b"))
    assert not isinstance(pinned, str)
    assert "it has no host volume plugin mkdir" in pinned.text


def test_others_have_their_turn_between_nodes_and_what_nodes_have_in_common_is_judged_once() -> None:
    machine, asked = Machine(), []
    for number in range(20):
        machine.done(ReportNode(fit(f"n{number}", meta={"rack": f"r{number % 2}"})))

    def never(pattern: str, text: str) -> bool:
        asked.append(text)
        return False

    pattern = Constraint("${meta.rack}", "x", "regexp")
    volume = HostVolume(id="11111111-0000-4000-8000-000000000000", name="data", constraints=(pattern,))
    assert isinstance(placed(machine, volume, never), Refusal)
    assert sorted(asked) == ["r0", "r1"]
    assert next(place(machine.state, volume, never), "the end") is None  # it stops after the first node
