"""For any policies, an explanation agrees with the decision and names the deciding rule."""

import pytest
from hypothesis import given, settings
from hypothesis import strategies as st

from tests.registry.core.acl.access import hashed, put_policy
from tests.registry.core.acl.policies import NAMES, rules
from tests.registry.core.machine import Machine
from volstore.registry.api.acl.explaining import askable, explain
from volstore.registry.core.acl.commands import PutAclPolicy, PutAclRole, PutAclToken, RoleName
from volstore.registry.core.acl.rights import AREAS, CAPABILITIES, DENY, OPERATOR_CAPABILITIES, Rules


@settings(max_examples=50, deadline=None)
@given(st.lists(rules, max_size=4), st.sampled_from(NAMES))
def test_it_always_says_what_is_decided(policies: list[Rules], namespace: str) -> None:
    machine = Machine()
    names = tuple(f"p{number}" for number in range(len(policies)))
    for name, stated in zip(names, policies, strict=True):
        machine.done(PutAclPolicy(name, "", "", stated))
    machine.done(PutAclToken("t", b"h", kind="client", policies=(*names, "gone")))
    access = machine.state.access
    token = access.tokens.rows["t"]
    acl = access.acl(token)
    for capability in CAPABILITIES - {DENY}:
        verdict = explain(access, token, capability, namespace)
        assert verdict.allowed == acl.allows(capability, namespace), verdict
    for area, levels in AREAS.items():
        for level in levels[1:]:
            assert explain(access, token, f"{area}:{level}", "").allowed == acl.allows_area(area, level)
    for capability in OPERATOR_CAPABILITIES - {DENY}:
        assert explain(access, token, capability, "").allowed == acl.allows_operator(capability)


@pytest.mark.parametrize(
    ("capability", "namespace", "allowed", "reason"),
    [
        ("csi-read-volume", "prod", True, 'policy wide (by role team) grants it: namespace "*"'),
        (
            "csi-read-volume",
            "prod-db",
            False,
            'policy narrow doesn\'t grant it: namespace "prod-*" is the rule that counts, and hides that of policy '
            'wide (by role team): namespace "*"',
        ),
        ("csi-read-volume", "secret", False, 'policy closed denies everything: namespace "secret"'),
        ("plugin:read", "", True, "policy narrow grants it: plugin read"),
        ("plugin:write", "", False, "policy narrow doesn't grant it: plugin read is the rule that counts"),
        ("node:write", "", False, "none of the token's policies says anything of node"),
        ("snapshot-save", "", False, "none of the token's policies says anything of operator"),
    ],
)
def test_it_names_the_rule_that_decides(capability: str, namespace: str, allowed: bool, reason: str) -> None:
    machine = Machine()
    put_policy(machine, "wide", 'namespace "*" { policy = "read" }')
    put_policy(machine, "narrow", 'namespace "prod-*" { capabilities = ["list-jobs"] } plugin { policy = "read" }')
    put_policy(machine, "closed", 'namespace "secret" { policy = "deny" }')
    machine.done(PutAclRole("1", "team", "", ("wide",), True))
    grant = PutAclToken("t", hashed("t"), "", "client", ("narrow", "closed"), (RoleName(name="team"),))
    machine.done(grant)
    access = machine.state.access
    verdict = explain(access, access.tokens.rows["t"], capability, namespace)
    assert (verdict.allowed, verdict.reason) == (allowed, reason)


def test_only_rights_that_there_are_can_be_asked_for() -> None:
    assert all(
        map(askable, ("csi-write-volume", "host-volume-create", "plugin:list", "operator:write", "snapshot-save"))
    )
    assert not any(map(askable, ("", "deny", "plugin", "plugin:deny", "plugin:scale", "disk:read", "csi-write")))
