"""A node that is removed for good, and one that joins without some rights."""

import pytest

from tests.registry.core.acl.access import DENIED, NOT_FOUND, do_as, hashed, prepared, refusal
from tests.registry.core.failover import begun, fleet
from tests.registry.core.joining.helpers import AS_NODE, OK, join, report
from tests.registry.core.machine import SECOND
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.api.failover.work import fencing_view
from volstore.registry.core.acl.commands import PutAclPolicy
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.failover.commands import AssignCheckers
from volstore.registry.core.joining.commands import PutLimitedJoinToken
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.nodes.removal import RemoveNode

TOKEN, OWN_SECRET = Caller("accessor of h1"), Caller(node_secret_hash=hashed("own secret"))


@pytest.fixture
def machine():
    machine = prepared()
    assert refusal(do_as(machine, AS_NODE, join())) == OK
    assert refusal(do_as(machine, TOKEN, report())) == OK
    return machine


@pytest.mark.parametrize("row_has_gone", [False, True])
@pytest.mark.parametrize("by_itself", [False, True])
def test_a_removed_node_cannot_come_back_and_its_name_is_free(machine, row_has_gone, by_itself):
    if row_has_gone:
        machine.done(DeleteNode("new-id"))
    command = RemoveNode("new-id", by_itself=by_itself, shut_out=True)
    outcome = do_as(machine, TOKEN if row_has_gone else OWN_SECRET, command) if by_itself else machine.do(command)
    assert refusal(outcome) == OK
    assert machine.state.node("new-id") is None
    assert machine.state.access.policies.get("node-new-id") is None
    assert refusal(do_as(machine, TOKEN, report())) == NOT_FOUND
    assert refusal(do_as(machine, OWN_SECRET, report())) == DENIED
    assert machine.do(RemoveNode("new-id")).status == 404
    assert refusal(do_as(machine, AS_NODE, join(id="other-id", secret="other token"))) == OK
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_the_token_with_which_a_node_reads_does_not_remove_it(machine):
    assert refusal(do_as(machine, TOKEN, RemoveNode("new-id", by_itself=True))) == DENIED


def test_a_node_stays_while_it_has_volumes_or_is_being_fenced():
    assert "has volumes" in fleet().do(RemoveNode("a")).text
    assert "is being fenced" in begun().do(RemoveNode("a")).text


def test_only_an_operator_removes_a_fenced_node_and_it_keeps_its_fence_while_a_shared_token_may_bring_it_back():
    machine = fleet()
    machine.done(FenceNode("a", True, force=True))
    assert "only an operator" in machine.do(RemoveNode("a", by_itself=True, shut_out=True)).text
    machine.done(RemoveNode("a", shut_out=True))
    assert (machine.state.node("a"), len(machine.state.failover.notes)) == (None, 1)
    machine.done(RemoveNode("a", shut_out=True))
    assert (machine.state.failover.devices.get("a"), len(machine.state.failover.notes)) == (None, 0)


def test_a_node_whose_policy_denies_it_gets_no_fence_passwords():
    machine = fleet()
    machine.done(AssignCheckers("a", ("b",)))
    text = 'node { policy = "deny" }'
    machine.done(PutAclPolicy("node-b", "", text, parse_policy(text)))
    assert fencing_view(machine.state, "b", 0).checks == []
    assert machine.do(AssignCheckers("a", ("b",))).status == 409


def test_only_known_rights_of_nodes_can_be_withheld(machine):
    for role, without in (("server", ("fencing",)), ("node", ("mounting",))):
        assert machine.do(PutLimitedJoinToken("id", b"hash", role, SECOND, without)).status == 400
