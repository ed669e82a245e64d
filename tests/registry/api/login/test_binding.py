"""From claims to roles and policies: which claims match rules, and which rights they never give."""

from typing import Any

import pytest

from tests.registry.core.acl.access import put_policy
from tests.registry.core.machine import Machine
from volstore.registry.api.login.binding import (
    Bound,
    UnusableClaim,
    bind,
    check_template,
    known_of,
    selector,
    token_name,
)
from volstore.registry.core.acl.commands import PutAclRole
from volstore.registry.core.acl.methods import PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import MethodConfig

CONFIG = MethodConfig(
    public_keys=("k",),
    claims={"sub": "user", "/org/team": "team", "admin": "admin", "gone": "gone", "groups": "as_text"},
    list_claims={"groups": "groups", "sub": "alone"},
)
CLAIMS: dict[str, Any] = {"sub": "ann", "org": {"team": "storage"}, "admin": True, "groups": ["a", "b", ""]}


def bound(*rules: tuple[str, str, str], claims: dict[str, Any] = CLAIMS) -> Bound:
    """By rules of (selector, bind type, bind name)."""
    machine = Machine()
    for name in ("storage", "ann", "everybody"):
        put_policy(machine, name, 'node { policy = "read" }')
    machine.done(PutAclRole("1", "storage", "", ("everybody",), True))
    machine.done(PutAuthMethod("m", "JWT", "local", 3600 * 10**9, CONFIG, b"k"))
    machine.done(PutAuthMethod("other", "JWT", "local", 3600 * 10**9, CONFIG, b"k"))
    machine.done(PutBindingRule("of-another", "", "other", "", "management", "", True))
    for number, (text, kind, name) in enumerate(rules):
        machine.done(PutBindingRule(f"{number}", "", "m", text, kind, name, True))
    access = machine.state.access
    method = access.methods.rows["m"]
    return bind(access, method, known_of(method, claims))


def test_claims_are_taken_by_name_or_pointer_and_others_are_left_out() -> None:
    machine = Machine()
    machine.done(PutAuthMethod("m", "JWT", "local", 3600 * 10**9, CONFIG, b"k"))
    known = known_of(machine.state.access.methods.rows["m"], CLAIMS)
    assert known.value == {"user": "ann", "team": "storage", "admin": "true", "as_text": '["a","b",""]'}
    assert known.list == {"groups": ("a", "b"), "alone": ("ann",)}


@pytest.mark.parametrize(
    ("rule", "policies", "roles"),
    [
        (("", "policy", "everybody"), ("everybody",), ()),
        (("value.user == ann", "policy", "everybody"), ("everybody",), ()),
        (('"b" in list.groups and value.admin == "true"', "policy", "${value.user}"), ("ann",), ()),
        (("", "role", "${value.team}"), (), ("1",)),
        (("value.user == bob", "policy", "everybody"), (), ()),
        (('"b" not in value.as_text', "policy", "everybody"), (), ()),
        (('"c" not in value.as_text', "policy", "everybody"), ("everybody",), ()),
        (("", "policy", "none"), (), ()),
        (("", "role", "everybody"), (), ()),
        (("", "policy", "${value.gone}"), (), ()),
        (('value.gone == "x"', "policy", "everybody"), (), ()),
        # A selector that can't be evaluated matches nobody, even a negation.
        (("not (value.user.deeper == x)", "policy", "everybody"), (), ()),
    ],
)
def test_a_rule_gives_what_it_says_to_whom_it_takes(
    rule: tuple[str, str, str], policies: tuple[str, ...], roles: tuple[str, ...]
) -> None:
    found = bound(rule)
    assert (found.policies, found.roles, found.management) == (policies, roles, False)
    assert bool(found.rules) == bool(policies or roles)


def test_rules_add_up_and_management_covers_all() -> None:
    found = bound(("", "policy", "ann"), ("", "role", "storage"), ("", "policy", "ann"))
    assert (found.policies, found.roles, len(found.rules)) == (("ann",), ("1",), 3)
    found = bound(("", "policy", "ann"), ("value.admin == true", "management", ""))
    assert (found.policies, found.management) == ((), True)


def test_a_value_is_never_read_as_a_template() -> None:
    assert not bound(("", "policy", "${value.user}"), claims={**CLAIMS, "sub": "${value.team}"}).rules


def test_a_tokens_name_fits_and_is_one_line() -> None:
    machine = Machine()
    machine.done(PutAuthMethod("m", "JWT", "local", 3600 * 10**9, CONFIG, b"k", "${auth_method_name}: ${value.user}"))
    method = machine.state.access.methods.rows["m"]
    assert token_name(method, known_of(method, CLAIMS)) == "m: ann"
    long = token_name(method, known_of(method, {"sub": "é\n" * 300}))
    assert len(long.encode()) <= 256
    assert long.isprintable()


@pytest.mark.parametrize("text", ["${user}", "${value.a", "${}", "${auth_method_name}"])
def test_a_template_that_means_nothing_is_refused(text: str) -> None:
    with pytest.raises(ValueError, match=r"means nothing here|has no end"):
        check_template(text)


def test_a_selector_that_is_none_is_refused() -> None:
    with pytest.raises(ValueError, match="Selector: "):
        selector("value.user = ann")


def test_a_pointer_may_name_a_place_in_a_list():
    pointers = ("/emails/0", "/emails/1/at", "/emails/2", "/emails/-", "/emails/-1", "/emails/00", "/emails/0/0")
    config = MethodConfig(claims={pointer: f"v{number}" for number, pointer in enumerate(pointers)})
    machine = Machine()
    machine.done(PutAuthMethod("m", "JWT", "local", 3600 * 10**9, config, b"k"))
    known = known_of(machine.state.access.methods.rows["m"], {"emails": ["first", {"at": "second"}]})
    assert known.value == {"v0": "first", "v1": "second"}


@pytest.mark.parametrize(
    "claim", [{"admin": {"a": 1}}, {"admin": float("inf")}, {"groups": ["a", {"c": 1}]}, {"groups": [None]}]
)
def test_a_mapped_claim_that_no_selector_can_test_is_refused(claim):
    with pytest.raises(UnusableClaim, match=f"its claim '{next(iter(claim))}'"):
        bound(claims=CLAIMS | claim)


def test_a_claim_that_is_null_or_not_mapped_stops_no_login():
    assert bound(("", "policy", "ann"), claims=CLAIMS | {"admin": None, "address": {"town": "x"}}).policies == ("ann",)


def test_a_claim_keeps_its_capitals_in_a_selector_but_not_in_a_bind_name():
    claims = CLAIMS | {"org": {"team": "Storage"}, "admin": 7.0}
    rule = ('value.team == Storage and value.admin == "7"', "policy", "${value.team}")
    assert bound(rule, claims=claims).policies == ("storage",)
