"""Chooses the node for a new host volume by its constraints, with the semantics of Nomad's scheduler.

The node is chosen when the request arrives, and `apply` checks only that one. So constraints over ten thousand nodes
cost no time while the log is applied.
"""

import re
from collections.abc import Callable, Generator

from volstore.registry.core.host_volumes.rows import Constraint, HostVolume
from volstore.registry.core.nodes.rows import Node, ReportedNode, reported
from volstore.registry.core.rules import Refusal, quoted, short
from volstore.registry.core.state import State

MOST_CONSTRAINTS = 32
Search = Callable[[str, str], bool]
"""A function that gets a pattern and a text, and returns whether the text contains the pattern."""
Judged = dict[tuple[str, str | None, str | None], bool]
"""The cached result for each operand and pair of values. Most nodes have the same values."""

_TARGET = re.compile(r"\$\{(attr|meta|node)\.([^{}]+)\}")
_NODE: dict[str, Callable[[ReportedNode], str]] = {
    "datacenter": lambda node: node.datacenter,
    "class": lambda node: node.node_class,
    "pool": lambda node: node.node_pool,
    "unique.id": lambda node: node.id,
    "unique.name": lambda node: node.name,
}
_VERSION = re.compile(r"v?(\d+(?:\.\d+)*)(?:-([0-9A-Za-z.-]+))?(?:\+[0-9A-Za-z.-]+)?")
_NUMBER = re.compile(r"-?\d{1,18}(\.\d{1,18})?", re.ASCII)
_BOUND = re.compile(r"\s*(>=|<=|!=|~>|=|>|<)?\s*(\S+)\s*")


def constraint_flaw(constraint: Constraint) -> str:
    """The reason why a constraint is invalid; "" if it is valid."""
    operand = _OPERANDS.get(constraint.operand)
    if operand is None:
        return (
            f"invalid constraint: unknown constraint type {quoted(constraint.operand)}, one of: {', '.join(_OPERANDS)}"
        )
    for target in (constraint.left, constraint.right):
        if target.startswith("${") and not _known(target):
            return f"invalid constraint: {quoted(target)} is none of ${{attr.…}}, ${{meta.…}}, ${{node.…}}"
    if not constraint.left:
        return "invalid constraint: No LTarget provided but is required by constraint"
    if constraint.operand in ("version", "semver") and _bounds(constraint.right) is None:
        return f"invalid constraint: Version constraint is invalid: Malformed constraint: {short(constraint.right)}"
    return ""


def _known(target: str) -> bool:
    found = _TARGET.fullmatch(target)
    return found is not None and (found[1] != "node" or found[2] in _NODE)


def place(state: State, volume: HostVolume, search: Search) -> Generator[None, None, str | Refusal]:
    """Choose the node for a new host volume: the requested node, or else the first that fits and has no volume of this
    name.

    This yields after each node that doesn't fit, so that a search through thousands doesn't block other tasks.
    """
    judged: Judged = {}
    if volume.node_id:
        node = state.node(volume.node_id)
        if node is None:
            return Refusal(
                400, f"validation: could not place volume {quoted(volume.name)}: no such node {short(volume.node_id)}"
            )
        why = _unfit(reported(node), volume, search, judged)
        if why:
            return Refusal(409, f"could not place volume {quoted(volume.name)}: node {node.id} is not feasible: {why}")
        return node.id
    there = elsewhere = unfit = 0
    for row in list(state.nodes()):
        node = reported(row)
        if volume.node_pool not in ("", "all", node.node_pool):
            elsewhere += 1
        elif state.host_volumes.named(node.id, volume.name) is not None:
            there += 1
        elif _unfit(node, volume, search, judged):
            unfit += 1
        else:
            return node.id
        yield
    return Refusal(
        409,
        f"could not place volume {quoted(volume.name)}: no node meets constraints: {there} nodes had existing volume, "
        f"{elsewhere} nodes were in other node pools, {unfit} nodes were infeasible",
    )


def _unfit(node: ReportedNode, volume: HostVolume, search: Search, judged: Judged) -> str:
    """The reason why a node can't have the volume; "" if it can."""
    if node.status != "ready":
        return f"it is {node.status}"
    if node.ineligible:
        return "it is ineligible"
    if f"plugins.host_volume.{volume.plugin_id}.version" not in node.attributes:
        return f"it has no host volume plugin {short(volume.plugin_id)}"
    for constraint in volume.constraints:
        if not meets(node, constraint, search, judged):
            return f"{constraint.left} {constraint.operand} {constraint.right}".strip()
    return ""


def meets(node: Node, constraint: Constraint, search: Search, judged: Judged) -> bool:
    known = reported(node)
    asked = constraint.operand, _value(known, constraint.left), _value(known, constraint.right)
    if asked not in judged:
        judged[asked] = _OPERANDS[constraint.operand](*asked[1:], search)
    return judged[asked]


def _value(node: ReportedNode, target: str) -> str | None:
    """The value of a target on this node; None if it has none."""
    found = _TARGET.fullmatch(target)
    if found is None:
        return target
    kind, name = found[1], found[2]
    if kind == "node":
        return _NODE[name](node)
    return (node.attributes if kind == "attr" else node.meta).get(name)


def _compared(test: Callable[[int], bool]) -> Callable[[str | None, str | None, Search], bool]:
    """Compare numbers as numbers and everything else as text, as Nomad does."""

    def judge(left: str | None, right: str | None, search: Search) -> bool:
        if left is None or right is None:
            return False
        if _NUMBER.fullmatch(left) and _NUMBER.fullmatch(right):
            return test((float(left) > float(right)) - (float(left) < float(right)))
        return test((left > right) - (left < right))

    return judge


def _members(text: str) -> set[str]:
    return {member.strip() for member in text.split(",")}


def _equal(left: str | None, right: str | None, search: Search) -> bool:
    return left is not None and left == right


def _has_all(left: str | None, right: str | None, search: Search) -> bool:
    return left is not None and right is not None and _members(right) <= _members(left)


def _has_any(left: str | None, right: str | None, search: Search) -> bool:
    return left is not None and right is not None and bool(_members(right) & _members(left))


def _matches(left: str | None, right: str | None, search: Search) -> bool:
    return left is not None and right is not None and search(right, left)


def _version(left: str | None, right: str | None, search: Search) -> bool:
    bounds, version = _bounds(right or ""), _parsed(left or "")
    return bounds is not None and version is not None and all(_within(version, *bound) for bound in bounds)


Version = tuple[tuple[int, ...], str]
"""A version's numbers, and its pre-release ("" if none)."""


def _parsed(text: str) -> Version | None:
    found = _VERSION.fullmatch(text.strip())
    return None if found is None else (tuple(int(part[:9]) for part in found[1].split(".")), found[2] or "")


def _bounds(text: str) -> list[tuple[str, Version]] | None:
    """Parse bounds like `>= 1.2, < 2`; None if they are invalid."""
    bounds = []
    for part in text.split(","):
        found = _BOUND.fullmatch(part)
        version = None if found is None else _parsed(found[2])
        if found is None or version is None:
            return None
        bounds.append((found[1] or "=", version))
    return bounds


def _within(version: Version, operator: str, bound: Version) -> bool:
    order = _order(version, bound)
    if operator == "~>":
        # The version must be at least the bound, and may differ from it only in the bound's last number or later.
        kept = max(len(bound[0]) - 1, 1)
        return order >= 0 and _padded(version[0], kept)[:kept] == bound[0][:kept]
    return {"=": order == 0, "!=": order != 0, ">": order > 0, "<": order < 0, ">=": order >= 0, "<=": order <= 0}[
        operator
    ]


def _order(version: Version, other: Version) -> int:
    """Compare two versions, and return -1, 0 or 1. A pre-release comes before its release."""
    size = max(len(version[0]), len(other[0]))
    keys = [(_padded(numbers, size), not name, name) for numbers, name in (version, other)]
    return (keys[0] > keys[1]) - (keys[0] < keys[1])


def _padded(numbers: tuple[int, ...], size: int) -> tuple[int, ...]:
    return numbers + (0,) * (size - len(numbers))


_OPERANDS: dict[str, Callable[[str | None, str | None, Search], bool]] = {
    **dict.fromkeys(("=", "==", "is"), _equal),
    **dict.fromkeys(("!=", "not"), lambda left, right, search: left != right),
    "<": _compared(lambda order: order < 0),
    "<=": _compared(lambda order: order <= 0),
    ">": _compared(lambda order: order > 0),
    ">=": _compared(lambda order: order >= 0),
    "regexp": _matches,
    "version": _version,
    "semver": _version,
    **dict.fromkeys(("set_contains", "set_contains_all"), _has_all),
    "set_contains_any": _has_any,
    "is_set": lambda left, right, search: left is not None,
    "is_not_set": lambda left, right, search: left is None,
}
"""The operands of constraints.

Nomad's `distinct_hosts` and `distinct_property` are missing, as they compare allocations.
"""
