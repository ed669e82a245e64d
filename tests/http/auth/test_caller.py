"""A request remembers its token, and must still notice at once that its rights have changed."""

import pytest

from tests.core.acl.access import prepared, put_policy, put_token
from tests.core.machine import SECOND
from volstore.core.acl.commands import DeleteAclToken
from volstore.http.auth.caller import Denied, HttpCaller


def assert_is_a_stranger(caller, state):
    assert (caller.name(state), caller.is_management(state)) == ("address 127.0.0.1", False)
    for ask in (caller.rights, caller.identity):
        with pytest.raises(Denied):
            ask(state)


def test_a_caller_follows_the_commands_that_make_change_and_remove_its_token():
    machine, caller = prepared(), HttpCaller("secret of new", "127.0.0.1", restricted=True)
    assert_is_a_stranger(caller, machine.state)
    put_token(machine, "new", "nodes")
    assert caller.rights(machine.state).acl.allows_area("node", "write")
    put_policy(machine, "nodes", 'node { policy = "read" }')
    assert not caller.rights(machine.state).acl.allows_area("node", "write")
    machine.done(DeleteAclToken("new"))
    assert_is_a_stranger(caller, machine.state)


def test_a_token_expires_during_a_request_without_any_command():
    machine = prepared()
    put_token(machine, "brief", ttl=60 * SECOND)
    now = machine.state.log_time + 60 * SECOND - 1
    caller = HttpCaller("secret of brief", "127.0.0.1", restricted=True, clock=lambda: now)
    assert (caller.name(machine.state), caller.is_management(machine.state)) == ("token brief", True)
    now += 1
    assert_is_a_stranger(caller, machine.state)
