"""Join tokens in the state machine: what they give, and to whom."""

import pytest

from tests.registry.core.acl.access import DENIED, NOT_FOUND, do_as, hashed, prepared, refusal
from tests.registry.core.joining.helpers import AS_NODE, AS_SERVER, OK, join, report
from tests.registry.core.machine import SECOND
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import DeleteAclToken, OfferSession, PutAclPolicy
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.joining.commands import JoinServer, PutJoinToken
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.state import State


@pytest.fixture
def machine():
    return prepared()


def test_a_joined_node_can_register_itself_and_no_other_also_after_it_was_removed(machine):
    assert refusal(do_as(machine, AS_NODE, join())) == OK
    assert machine.state.access.acl_of_node("new-id").allows_area("plugin", "write")
    token = Caller("accessor of h1")
    assert refusal(do_as(machine, token, report("other"))) == DENIED
    assert refusal(do_as(machine, token, join("h2", "id2", secret="second"))) == DENIED
    for _ in range(2):
        assert refusal(do_as(machine, token, report())) == OK
        machine.done(DeleteNode("new-id"))


def test_a_join_may_be_repeated_and_leaves_edited_policies_alone(machine):
    do_as(machine, AS_NODE, join())
    for name in ("node-new-id", "joined-nodes"):
        machine.done(PutAclPolicy(name, "", "", parse_policy("")))
    assert refusal(do_as(machine, AS_NODE, join())) == OK
    assert refusal(do_as(machine, AS_NODE, join("h2", "id2", secret="second"))) == OK
    assert [machine.state.access.policies.get(name).text for name in ("node-new-id", "joined-nodes")] == ["", ""]


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (join(id="id2", secret="second"), "another machine has joined as h1"),
        (join(id="id2"), "another machine has joined as h1"),
        (join("h2", "n1", secret="second"), "another node has this ID"),
        (join("h2", secret="second"), "another node has had this ID"),
        (join("h2", "id2", secret="secret of manage"), "this secret is another token's"),
    ],
)
def test_nobody_takes_over_a_name_an_id_or_a_secret(machine, command, why):
    do_as(machine, AS_NODE, join())
    before = [table.sum for table in machine.state._tables()]
    outcome = do_as(machine, AS_NODE, command)
    assert (outcome.status, why in outcome.text) == (409, True)
    assert [table.sum for table in machine.state._tables()] == before


def test_a_known_node_joins_with_its_own_secret(machine):
    assert refusal(do_as(machine, AS_NODE, join(id="n1", own="secret of n1"))) == OK


def test_an_expired_or_revoked_token_gets_nothing(machine):
    machine.done(PutJoinToken("short", hashed("short"), "node", SECOND))
    machine.clock += 2 * SECOND
    machine.done(DeleteAclToken("as server"))
    assert refusal(do_as(machine, Caller("short"), join())) == NOT_FOUND
    assert refusal(do_as(machine, AS_SERVER, JoinServer("s2", "id", hashed("new")))) == NOT_FOUND


def test_a_join_token_gets_no_session(machine):
    assert refusal(do_as(machine, AS_SERVER, OfferSession("as server", hashed("once")))) == DENIED


def test_a_new_server_ends_the_token_of_an_earlier_one_with_its_name(machine):
    for secret in ("first", "first", "second"):
        assert refusal(do_as(machine, AS_SERVER, JoinServer("s2", "of s2", hashed(secret)))) == OK
    access = machine.state.access
    assert access.token_of(hashed("first"), 0) is None
    assert access.acl(access.token_of(hashed("second"), 0)).management


def test_a_server_keeps_a_management_token_that_it_has_and_no_other_becomes_one(machine):
    assert refusal(do_as(machine, AS_SERVER, JoinServer("s1", "of s1", hashed("secret of manage")))) == OK
    assert do_as(machine, AS_SERVER, JoinServer("s1", "of s1", hashed("secret of read"))).status == 409
    assert machine.state.access.token("of s1") is None


@pytest.mark.parametrize(("role", "ttl"), [("root", SECOND), ("node", 0)])
def test_a_token_has_a_role_and_an_end(machine, role, ttl):
    assert machine.do(PutJoinToken("id", hashed("new"), role, ttl)).status == 400


def test_a_snapshot_keeps_role_and_end(machine):
    before, after = machine.state.access, State.restored(machine.state.capture().chunks()).access
    token = after.token_of(hashed("secret of as node"), 0)
    assert (token.type, after.expiry(token)) == ("join-node", before.expiry(token))
