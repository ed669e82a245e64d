"""Explains why a token may or may not do something, by the rules that concern it and the rule that decides.

The real decision is made by `rights.Acl`. A test checks that both always agree.
"""

from collections.abc import Iterator
from dataclasses import dataclass

from volstore.registry.api.acl.policy_parser import OPERATOR_CAPABILITIES
from volstore.registry.core.acl.rights import (
    AREAS,
    CAPABILITIES,
    DENY,
    glob_matches,
    granted_by,
    most_specific,
)
from volstore.registry.core.acl.rows import MANAGEMENT_TYPE, AclPolicy, AclToken
from volstore.registry.core.acl.tables import ANONYMOUS, Access

GRANTS, DENIES, SILENT = "grants it", "denies everything", "doesn't grant it"
"""What a rule does about the right in question."""


@dataclass(frozen=True, slots=True)
class Spoken:
    """One rule about the right in question.

    `role` is the role through which the token has the policy, or "" if it has the policy directly. `counts` is false if
    a rule with a more specific name hides this rule.
    """

    policy: str
    role: str
    rule: str
    says: str
    counts: bool


@dataclass(frozen=True, slots=True)
class Verdict:
    allowed: bool
    reason: str
    rules: tuple[Spoken, ...] = ()


def askable(capability: str) -> bool:
    """Whether a right of this name exists: a capability, or the level of an area, like `plugin:read`."""
    area, _, level = capability.partition(":")
    return capability in (CAPABILITIES | OPERATOR_CAPABILITIES) - {DENY} or level in AREAS.get(area, (DENY,))[1:]


def explain(access: Access, token: AclToken | None, capability: str, namespace: str) -> Verdict:
    """Explain whether `token` has `capability`, which must be `askable`.

    A `token` of None is an anonymous caller. Only some capabilities depend on the namespace.
    """
    if token is not None and access.origin(token).type == MANAGEMENT_TYPE:
        return Verdict(True, "a management token may do everything")
    held = tuple(_held(access, token))
    if capability in CAPABILITIES:
        place = f'namespace "{namespace}"'
        rules = tuple(_of_namespace(held, capability, namespace))
    else:
        place = capability.partition(":")[0] if ":" in capability else "operator"
        rules = tuple(_of_area(held, capability))
    deciding = [rule for rule in rules if rule.counts]
    for says in (DENIES, GRANTS):
        for rule in deciding:
            if rule.says == says:
                return Verdict(says == GRANTS, f"{_source(rule)} {says}: {rule.rule}", rules)
    if deciding:
        hidden = next((rule for rule in rules if rule.says == GRANTS), None)
        though = f", and hides that of {_source(hidden)}: {hidden.rule}" if hidden is not None else ""
        reason = f"{_source(deciding[0])} {SILENT}: {deciding[0].rule} is the rule that counts{though}"
        return Verdict(False, reason, rules)
    if not held:
        missing = "there is no anonymous policy" if token is None else "none of the token's policies is there"
        return Verdict(False, missing)
    who = "the anonymous policy says nothing" if token is None else "none of the token's policies says anything"
    return Verdict(False, f"{who} of {place}")


def _held(access: Access, token: AclToken | None) -> Iterator[tuple[AclPolicy, str]]:
    """The token's existing policies, each with the name of its role."""
    if token is None:
        named = [(ANONYMOUS, "")]
    else:
        named = [(name, "") for name in access.origin(token).policies]
        for role in map(access.roles.get, access.roles_of(token)):
            if role is not None:
                named += [(name, role.name) for name in role.policies]
    seen: set[str] = set()
    for name, role_name in named:
        policy = access.policies.get(name)
        if policy is not None and name not in seen:
            seen.add(name)
            yield policy, role_name


def _of_namespace(held: tuple[tuple[AclPolicy, str], ...], capability: str, namespace: str) -> Iterator[Spoken]:
    stated = [
        (policy, role, rule)
        for policy, role in held
        for rule in policy.rules.namespaces
        if glob_matches(rule.name, namespace)
    ]
    chosen = most_specific((rule.name for _, _, rule in stated), namespace)
    for policy, role, rule in stated:
        granted = granted_by(rule)
        says = DENIES if DENY in granted else GRANTS if capability in granted else SILENT
        yield Spoken(policy.name, role, f'namespace "{rule.name}"', says, rule.name == chosen)


def _of_area(held: tuple[tuple[AclPolicy, str], ...], capability: str) -> Iterator[Spoken]:
    area, _, level = capability.partition(":") if ":" in capability else ("operator", "", capability)
    levels = AREAS[area]
    needed = levels.index(level) if level in levels else len(levels) - 1
    for policy, role in held:
        for word in getattr(policy.rules, area).split():
            granted = word == level or (word in levels and levels.index(word) >= needed)
            yield Spoken(
                policy.name, role, f"{area} {word}", DENIES if word == DENY else GRANTS if granted else SILENT, True
            )


def _source(rule: Spoken) -> str:
    return f"policy {rule.policy}" + (f" (by role {rule.role})" if rule.role else "")
