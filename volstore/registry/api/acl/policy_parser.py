"""Parses a policy's text, in HCL or JSON as Nomad takes it, into `rights.Rules`. Errors are in Nomad's words.

Unknown keys are refused by name. Rules for things that volstore doesn't have (jobs, variables, node pools) are checked
just as strictly, and are kept, so that one policy text serves both Nomad and volstore.
"""

import json
import re
from collections.abc import Iterable
from dataclasses import dataclass

from volstore.common.text import shortened
from volstore.formats.hcl import json_form, parser
from volstore.formats.hcl.parser import HclError, Item, Items, Value
from volstore.registry.core.acl import rights

LONGEST_RULES = 64 * 1024
"""The most bytes that a policy's text may have, since every member stores it."""
_SHOWN = 512
_NAME = re.compile(r"[a-zA-Z0-9*-]{1,128}", re.ASCII)
_POOL_NAME = re.compile(r"[a-zA-Z0-9*_-]{1,128}", re.ASCII)

READ_DEFINITIONS = "definitions-read"
"""This capability of the operator lets a token export and plan objects of all kinds but volumes, without secrets. No
command asks for it, so it needs no feature level."""
OPERATOR_CAPABILITIES = rights.OPERATOR_CAPABILITIES | {READ_DEFINITIONS}


class PolicyError(ValueError):
    """The text is no valid policy. The message is Nomad's, as far as its parser's texts can be reproduced."""


class _Misstated(ValueError):
    """The text can't be parsed, or a value has the wrong form."""


@dataclass(frozen=True, slots=True)
class Beside:
    """Rules for things that volstore doesn't have. They are checked and shown, but grant nothing here."""

    variables: tuple[tuple[str, tuple[rights.NamedRule, ...]], ...] = ()
    """For each namespace with variables, in order: its name and the paths."""
    node_pools: tuple[rights.NamedRule, ...] = ()
    sentinel: rights.NamedRule | None = None


def parse_policy(text: str) -> rights.Rules:
    """Parse a policy. Empty text has no rules. Raises PolicyError."""
    return read_policy(text)[0]


def read_policy(text: str, *, strict: bool = True) -> tuple[rights.Rules, Beside]:
    """Parse a policy, including the rules that grant nothing here.

    Raises PolicyError. Unknown keys are errors if `strict` is set, and are ignored otherwise.
    """
    if not text:
        return rights.Rules(), Beside()
    size = len(text.encode(errors="surrogatepass"))
    if size > LONGEST_RULES:
        raise PolicyError(f"Failed to parse ACL Policy: {size} bytes are too long, at most {LONGEST_RULES} are taken")
    try:
        unknown: list[str] = []
        fields = tuple(_known(_parse(text), "", unknown))
        areas = {area: _area(area, fields) for area in rights.AREAS}
        granted = _capabilities("operator", fields)
        namespaces = tuple(_named(fields, "namespace"))
        host_volumes = tuple(_named(fields, "host_volume"))
        beside = Beside(tuple(_variables(fields)), tuple(_named(fields, "node_pool")), _sentinel(fields))
    except _Misstated as error:
        raise PolicyError(f"Failed to parse ACL Policy: {error}") from None
    stated = namespaces or host_volumes or beside.node_pools or beside.sentinel is not None
    if not (stated or any(level is not None for level in areas.values())):
        raise PolicyError(f"Invalid policy: {_cut(text)}")
    namespaces = tuple(_checked(rule, _NAMESPACES) for rule in namespaces)
    host_volumes = tuple(_checked(rule, _HOST_VOLUMES) for rule in host_volumes)
    beside = _checked_beside(beside)
    if unknown and strict:
        raise PolicyError(f"Invalid or duplicate policy keys: {_cut(', '.join(dict.fromkeys(unknown)))}")
    for area, level in areas.items():
        alone = area == "operator" and level == "" and granted
        if level is not None and level not in rights.AREAS[area] and not alone:
            raise PolicyError(f"Invalid {area} policy: &acl.{area.capitalize()}Policy{{Policy:{_quoted(level)}}}")
    for capability in granted:
        if capability not in OPERATOR_CAPABILITIES:
            known = ", ".join(sorted(OPERATOR_CAPABILITIES))
            raise PolicyError(f"Invalid operator capability '{_cut(capability)}', one of: {known}")
    if rights.DENY in granted:
        areas["operator"] = rights.DENY
    if areas["operator"] not in (rights.DENY, rights.WRITE):  # With deny or write, further capabilities change nothing.
        areas["operator"] = " ".join(word for word in (areas["operator"], *sorted(set(granted))) if word)
    return rights.Rules(namespaces, host_volumes, *(areas[area] or "" for area in rights.AREAS)), beside


def _parse(text: str) -> Items:
    if "\0" in text:
        raise _Misstated("a null character can't be part of a policy")
    try:
        return json_form.parse(text) if json_form.is_json(text) else parser.parse(text)
    except HclError as error:
        place = "At {}:{}: ".format(*error.place) if error.placed else ""
        raise _Misstated(f"{place}{error.reference}") from None


# Describes a kind of rule: the name of its Go struct in Nomad's errors, its name in words, its valid policies, and its
# valid capabilities.
_Named = tuple[str, str, dict[str, tuple[str, ...]], frozenset[str]]
_NAMESPACES: _Named = ("NamespacePolicy", "namespace", rights.NAMESPACE_POLICIES, rights.CAPABILITIES)
_HOST_VOLUMES: _Named = (
    "HostVolumePolicy",
    "host volume",
    rights.HOST_VOLUME_POLICIES,
    rights.HOST_VOLUME_CAPABILITIES,
)


def _checked(rule: rights.NamedRule, kind: _Named) -> rights.NamedRule:
    """Check a rule, and return it with all capabilities that its `policy` stands for. Raises PolicyError."""
    struct, words, policies, capabilities = kind
    if not _NAME.fullmatch(rule.name):
        raise PolicyError(f"Invalid {words} name: {_as_go(struct, rule)}")
    if rule.policy and rule.policy not in policies:
        raise PolicyError(f"Invalid {words} policy: {_as_go(struct, rule)}")
    for capability in rule.capabilities:
        if capability not in capabilities:
            raise PolicyError(f"Invalid {words} capability '{_cut(capability)}': {_as_go(struct, rule)}")
    stated = (*rule.capabilities, *policies.get(rule.policy, ()))
    implied = (also for capability in stated for also in rights.IMPLIED.get(capability, ()))
    return rights.NamedRule(rule.name, rule.policy, tuple(dict.fromkeys((*stated, *implied))))


def _checked_beside(beside: Beside) -> Beside:
    variables = []
    for namespace, paths in beside.variables:
        if not paths:
            raise PolicyError(f"Invalid variable policy: no variable paths in namespace {_cut(namespace)}")
        for path in paths:
            if not path.name:
                raise PolicyError(f"Invalid missing variable path in namespace {_cut(namespace)}")
            if path.name.startswith("/"):
                raise PolicyError(
                    f"Invalid variable path {_quoted(path.name)} in namespace {_cut(namespace)}: cannot start with a "
                    "leading '/'"
                )
            for capability in path.capabilities:
                if capability not in rights.VARIABLE_CAPABILITIES:
                    raise PolicyError(
                        f"Invalid variable capability '{_cut(capability)}' in namespace {_cut(namespace)}"
                    )
        variables.append((namespace, tuple(_with_list(path) for path in paths)))
    for pool in beside.node_pools:
        name = _cut(pool.name)
        if not _POOL_NAME.fullmatch(pool.name):
            raise PolicyError(f"Invalid node pool name '{name}'")
        if pool.policy and pool.policy not in rights.NODE_POOL_POLICIES:
            raise PolicyError(f"Invalid node pool policy '{_cut(pool.policy)}' for '{name}'")
        for capability in pool.capabilities:
            if capability not in rights.NODE_POOL_CAPABILITIES:
                raise PolicyError(f"Invalid node pool capability '{_cut(capability)}' for '{name}'")
    if beside.sentinel is not None and beside.sentinel.policy not in ("", *rights.NODE_POOL_POLICIES):
        raise PolicyError(f"Invalid sentinel policy: {_quoted(beside.sentinel.policy)}")
    pools = tuple(
        rights.NamedRule(pool.name, pool.policy, (*pool.capabilities, *rights.NODE_POOL_POLICIES.get(pool.policy, ())))
        for pool in beside.node_pools
    )
    return Beside(tuple(variables), pools, beside.sentinel)


def _with_list(path: rights.NamedRule) -> rights.NamedRule:
    """Return a rule for variables with "list" added if it has "read". A rule with "deny" loses all other
    capabilities.
    """
    stated = path.capabilities
    if rights.DENY in stated:
        return rights.NamedRule(path.name, "", (rights.DENY,))
    return rights.NamedRule(path.name, "", (*stated, "list") if "read" in stated and "list" not in stated else stated)


_LEVEL, _RULE = ("policy",), ("policy", "capabilities")
_KEYS: dict[str, tuple[str, ...]] = {
    "": (*rights.AREAS, "namespace", "host_volume", "node_pool", "sentinel"),
    **dict.fromkeys(rights.AREAS, _LEVEL),
    **dict.fromkeys(("host_volume", "node_pool", "operator", "sentinel"), _RULE),
    "namespace": (*_RULE, "variables"),
    "variables": ("path",),
    "path": ("capabilities",),
}
"""The valid keys of each block; "" is the whole policy."""
_WITH_A_NAME = ("namespace", "host_volume", "node_pool", "path")


def _known(items: Items, block: str, unknown: list[str]) -> Iterable[Item]:
    """Yield the valid items of a block in one notation: keys in lower case, and each block with one label, its name or
    "".

    Other keys are added to `unknown`. So is a surplus label, because `plugin "ebs" {…}` must not grant all plugins.
    """
    for item in items:
        key = item.name.lower()
        if key not in _KEYS[block]:
            unknown.append(f"{block}.{item.name}" if block else item.name)
        elif key not in _KEYS:
            yield Item((key,), _inside(item), item.place)
        else:
            for body in _objects(_inside(item)):
                for name, inner in _by_name(body) if key in _WITH_A_NAME else (("", body),):
                    yield Item((key, name), tuple(_known(inner, key, unknown)), item.place)


def _inside(item: Item) -> Value:
    """The value of an item's first key. In HCL 1, `a "b" {…}` means `a { "b" {…} }`."""
    return (Item(item.keys[1:], item.value, item.place),) if item.keys[1:] else item.value


def _objects(value: Value) -> Iterable[Items]:
    if isinstance(value, list):
        for element in value:
            yield from _objects(element)
    elif isinstance(value, tuple):
        yield value
    else:
        raise _Misstated("expected an object with a policy or capabilities")


def _by_name(body: Items) -> Iterable[tuple[str, Items]]:
    """The blocks inside `body` with their names. If it has other values, it is itself a block that lacks its name."""
    firsts = [item.value[0] if isinstance(item.value, list) and item.value else item.value for item in body]
    if body and all(isinstance(first, tuple) for first in firsts):
        return [(item.name, inner) for item in body for inner in _objects(_inside(item))]
    return [("", body)]


def _blocks(fields: Items, kind: str) -> list[tuple[str, Items]]:
    """The names and bodies of the blocks of one kind among the items of `_known`, in the order of the text."""
    return [(field.keys[1], body) for field in fields if field.name == kind for body in _objects(field.value)]


def _only(fields: Items, kind: str) -> Items | None:
    found = _blocks(fields, kind)
    if len(found) > 1:
        raise _Misstated(f"{kind} is given twice")
    return found[0][1] if found else None


def _variables(fields: Items) -> Iterable[tuple[str, tuple[rights.NamedRule, ...]]]:
    for name, body in _blocks(fields, "namespace"):
        if (variables := _only(body, "variables")) is not None:
            yield name, tuple(_named(variables, "path"))


def _sentinel(fields: Items) -> rights.NamedRule | None:
    stated = _area("sentinel", fields)
    return None if stated is None else rights.NamedRule("", stated, _capabilities("sentinel", fields))


def _named(fields: Items, kind: str) -> Iterable[rights.NamedRule]:
    for name, body in _blocks(fields, kind):
        yield rights.NamedRule(name, _text(body, "policy") or "", _texts(body, "capabilities"))


def _area(area: str, fields: Items) -> str | None:
    """The policy of `area { policy = "…" }`, None if the area is missing."""
    body = _only(fields, area)
    return None if body is None else _text(body, "policy") or ""


def _capabilities(area: str, fields: Items) -> tuple[str, ...]:
    return _texts(_only(fields, area) or (), "capabilities")


def _text(body: Items, key: str) -> str | None:
    found = [field.value for field in body if field.keys == (key,)]
    if len(found) > 1:
        raise _Misstated(f"{key} is given twice")
    if found and not isinstance(found[0], str):
        raise _Misstated(f"{key}: expected a string")
    return found[0] if found and isinstance(found[0], str) else None


def _texts(body: Items, key: str) -> tuple[str, ...]:
    texts: list[str] = []
    for field in body:
        if field.keys != (key,):
            continue
        for text in field.value if isinstance(field.value, list) else [field.value]:
            if not isinstance(text, str):
                raise _Misstated(f"{key}: expected a list of strings")
            texts.append(text)
    return tuple(texts)


def _as_go(struct: str, rule: rights.NamedRule) -> str:
    """The rule as Go's %#v prints it, for Nomad's texts."""
    listed = ", ".join(_quoted(capability) for capability in rule.capabilities)
    shown = f"[]string{{{_cut(listed)}}}" if rule.capabilities else "[]string(nil)"
    return f"&acl.{struct}{{Name:{_quoted(rule.name)}, Policy:{_quoted(rule.policy)}, Capabilities:{shown}}}"


def _quoted(text: str) -> str:
    return json.dumps(_cut(text), ensure_ascii=not text.isprintable())


def _cut(text: str) -> str:
    return shortened(text, _SHOWN)
