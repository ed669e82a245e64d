"""Requests and servers remember tokens, and must still notice at once that their rights have changed."""

import pytest

from tests.registry.core.acl.access import prepared, put_policy, put_token
from tests.registry.core.machine import SECOND
from volstore.registry.core.acl.commands import DeleteAclToken
from volstore.registry.http.auth.caller import Denied, HttpCaller, KnownTokens, hash_secret


def assert_is_a_stranger(caller, state):
    assert (caller.name(state), caller.is_management(state)) == ("address 127.0.0.1", False)
    for ask in (caller.rights, caller.identity):
        with pytest.raises(Denied):
            ask(state)


def test_a_caller_follows_the_commands_that_make_change_and_remove_its_token():
    machine, caller = prepared(), HttpCaller(hash_secret("secret of new"), "127.0.0.1", restricted=True)
    assert_is_a_stranger(caller, machine.state)
    put_token(machine, "new", "nodes")
    assert caller.rights(machine.state).acl.allows_area("node", "write")
    put_policy(machine, "nodes", 'node { policy = "read" }')
    assert not caller.rights(machine.state).acl.allows_area("node", "write")
    machine.done(DeleteAclToken("new"))
    assert_is_a_stranger(caller, machine.state)


def test_a_token_expires_during_a_request_without_any_command(monkeypatch):
    machine = prepared()
    monkeypatch.setattr("time.time_ns", lambda: machine.state.stamp)
    put_token(machine, "brief", ttl=60 * SECOND)
    now = machine.state.log_time + 60 * SECOND - 1
    caller = HttpCaller(hash_secret("secret of brief"), "127.0.0.1", restricted=True, clock=lambda: now)
    assert (caller.name(machine.state), caller.is_management(machine.state)) == ("token brief", True)
    now += 1
    assert_is_a_stranger(caller, machine.state)


def test_requests_share_the_look_up_of_a_token_until_the_next_command():
    machine, tokens = prepared(), KnownTokens()
    put_token(machine, "one", "nodes")
    found = tokens.find(machine.state, hash_secret("secret of one"))
    assert tokens.find(machine.state, hash_secret("secret of one")) is found
    assert tokens.find(machine.state, hash_secret("secret of nobody")) is None
    machine.done(DeleteAclToken("one"))
    assert tokens.find(machine.state, hash_secret("secret of one")) is None


def test_a_token_is_not_remembered_in_another_state_with_the_same_index():
    before, restored, tokens = prepared(), prepared(), KnownTokens()
    put_token(before, "one")
    put_token(restored, "two")
    assert before.state.index == restored.state.index
    assert tokens.find(before.state, hash_secret("secret of one")) is not None
    assert tokens.find(restored.state, hash_secret("secret of one")) is None


def test_a_caller_whose_token_has_expired_can_become_anonymous():
    machine = prepared()
    put_token(machine, "brief", ttl=60 * SECOND)
    now = machine.state.log_time + 60 * SECOND
    caller = HttpCaller(hash_secret("secret of brief"), "127.0.0.1", restricted=True, clock=lambda: now)
    caller.drop_if_unknown(machine.state)
    now -= 1
    assert (caller.anonymous, caller.is_management(machine.state)) == (True, False)
