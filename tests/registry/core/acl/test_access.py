"""Policies, tokens and namespaces in the state machine: storage, refusals, and the right to write."""

from collections.abc import Callable

import pytest

from tests.registry.core.acl.access import (
    ANONYMOUS,
    CALLERS,
    COMMANDS,
    DENIED,
    N1,
    NOT_FOUND,
    do_as,
    hashed,
    prepared,
    put_policy,
    put_token,
    refusal,
)
from tests.registry.core.acl.management import MANAGEMENT_ALONE
from tests.registry.core.machine import SECOND, Machine, allocation, grant_token, put_volumes, volume
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import (
    EXPIRED_REMOVED_AT_ONCE,
    BootstrapAcl,
    DeleteAclPolicy,
    DeleteAclToken,
    PutAclPolicy,
)
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.acl.tables import POLICY, TOKEN
from volstore.registry.core.claims.allocation_commands import DeleteAllocation, PutAllocations
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import DECLARATIONS, Command, management_only
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import (
    DeleteNode,
)
from volstore.registry.core.store.levels import LEVEL
from volstore.registry.core.store.outcomes import Idempotency, decode_outcome
from volstore.registry.core.volumes.commands import DeregisterVolume, RegisterVolumes
from volstore.registry.core.volumes.rows import MountOptions


@pytest.fixture
def machine() -> Machine:
    return prepared()


# Rights to commands.

ALWAYS = {"the cluster", "manage"}


@pytest.mark.parametrize(
    ("command", "allowed"), COMMANDS, ids=lambda value: str(sorted(value) if isinstance(value, set) else value)[:60]
)
def test_a_command_is_done_for_those_who_may_and_else_changes_nothing(command: Command, allowed: set[str]) -> None:
    unchanged = prepared()
    tables = [table.sum for table in unchanged.state._tables()]
    for name, caller in CALLERS.items():
        if name in allowed | ALWAYS:
            assert refusal(do_as(prepared(), caller, command)) != DENIED, name
        else:
            assert refusal(do_as(unchanged, caller, command)) == DENIED, name
            assert [table.sum for table in unchanged.state._tables()] == tables


def test_the_rights_for_every_command_are_decided_and_tested() -> None:
    assert {kind for kind, declared in DECLARATIONS.items() if declared.may is management_only} == MANAGEMENT_ALONE
    assert DECLARATIONS.keys() == {type(command) for command, _ in COMMANDS}


@pytest.mark.parametrize(
    "elsewhere", [{"context": {"share": "//mine"}}, {"mount_options": MountOptions("", ("addr=10.6.6.6",))}]
)
def test_secrets_are_kept_for_another_server_only_by_who_may_see_them(
    machine: Machine, elsewhere: dict[str, object]
) -> None:
    text = 'namespace "default" { capabilities = ["csi-write-volume"] } plugin { policy = "read" }'
    assert put_policy(machine, "blind", text).status == 200
    assert put_token(machine, "blind", "blind").status == 200
    machine.done(put_volumes("default", (volume("s", external_id="s", secrets={"k": "secret"}),)))
    plain, moved = volume("s", external_id="s"), volume("s", external_id="s", **elsewhere)
    assert do_as(machine, Caller("blind"), RegisterVolumes((plain,), keep_secrets=True)).status == 200
    assert refusal(do_as(machine, Caller("blind"), RegisterVolumes((moved,), keep_secrets=True))) == DENIED
    assert refusal(do_as(machine, Caller("blind"), RegisterVolumes((moved,), keep_secrets=True))) == DENIED
    assert do_as(machine, Caller("write"), RegisterVolumes((moved,), keep_secrets=True)).status == 200
    cleared = RegisterVolumes((plain,), keep_secrets=True, empty={(plain.namespace, plain.id): ("context",)})
    assert do_as(machine, Caller("blind"), cleared).status == (403 if moved.context else 200)
    assert machine.volume("s").secrets == {"k": "secret"}
    assert do_as(machine, Caller("blind"), RegisterVolumes((plain,))).status == 200  # which has no secrets after that


def test_a_removed_tokens_command_is_refused_at_its_own_index(machine: Machine) -> None:
    assert do_as(machine, Caller("write"), DeregisterVolume("default", "v")).status == 200
    assert machine.do(DeleteAclToken("write")).status == 200
    outcome = do_as(machine, Caller("write"), put_volumes("default", (volume("v"),)))
    assert (refusal(outcome), outcome.index) == (NOT_FOUND, machine.state.index)
    assert machine.state.volume("default", "v") is None


def test_a_token_loses_its_rights_with_its_policy_and_gets_them_back_with_it(machine: Machine) -> None:
    register = put_volumes("default", (volume("w"),))
    text = machine.state.access.policies.rows["write"].text
    machine.done(DeleteAclPolicy("write"))
    assert refusal(do_as(machine, Caller("write"), register)) == DENIED
    assert put_policy(machine, "write", text).status == 200
    assert do_as(machine, Caller("write"), register).status == 200


def test_the_anonymous_policy_is_for_whoever_has_no_token(machine: Machine) -> None:
    register = put_volumes("default", (volume("w"),))
    assert refusal(do_as(machine, ANONYMOUS, register)) == DENIED
    put_policy(machine, "anonymous", machine.state.access.policies.rows["write"].text)
    assert do_as(machine, ANONYMOUS, register).status == 200
    assert refusal(do_as(machine, Caller("read"), put_volumes("default", (volume("x"),)))) == DENIED


def test_a_removed_token_gets_no_remembered_outcome_either(machine: Machine) -> None:
    key = Idempotency("token write", "key", b"hash")
    command = DeregisterVolume("default", "v")
    assert do_as(machine, Caller("write"), command, key=key).status == 200
    assert do_as(machine, Caller("write"), command, key=key).status == 200
    machine.done(DeleteAclToken("write"))
    assert refusal(do_as(machine, Caller("write"), command, key=key)) == NOT_FOUND


def test_a_token_expires_by_log_time_and_a_slow_clock_does_not_bring_it_back(machine: Machine) -> None:
    put_token(machine, "brief", "write", ttl=10 * SECOND)
    deregister = DeregisterVolume("default", "none")
    assert do_as(machine, Caller("brief"), deregister).status == 404
    machine.clock += 10 * SECOND
    machine.do(DeregisterVolume("default", "none"))
    assert refusal(do_as(machine, Caller("brief"), deregister)) == NOT_FOUND
    early = Stamped(machine.clock - 3600 * SECOND, deregister, None, Caller("brief"))
    assert refusal(decode_outcome(machine.fsm.apply(encode(early)))) == NOT_FOUND


def test_a_secret_of_a_node_that_is_gone_is_worth_nothing(machine: Machine) -> None:
    assert machine.state.access.is_node_secret(hashed("secret of n1"))
    machine.done(DeleteNode("n1"))
    assert not machine.state.access.is_node_secret(hashed("secret of n1"))
    assert refusal(do_as(machine, N1, ClaimVolume("default", "v", "a1", 0))) == DENIED


# Bootstrap.


def test_bootstrap_works_once_and_again_only_with_the_index_of_the_last_time() -> None:
    machine = Machine()
    first = machine.done(BootstrapAcl("first", hashed("1")))
    refused = machine.do(BootstrapAcl("second", hashed("2")))
    assert refusal(refused) == (400, f"ACL bootstrap already done (reset index: {first.index})")
    assert machine.do(BootstrapAcl("second", hashed("2"), reset_index=first.index + 1)).status == 400
    again = machine.done(BootstrapAcl("second", hashed("2"), reset_index=first.index))
    assert machine.do(BootstrapAcl("third", hashed("3"), reset_index=first.index)).status == 400
    assert machine.restored().do(BootstrapAcl("third", hashed("3"), reset_index=again.index)).status == 200
    assert sorted(machine.state.access.tokens.rows) == ["first", "second"]


# Tokens and policies.


@pytest.mark.parametrize(
    ("command", "expected"),
    [
        (grant_token("x", b"h", "x", ""), (400, "token type must be client or management")),
        (grant_token("x", b"h", "x", "client"), (400, "client token missing policies")),
        (
            grant_token("x", b"h", "x", "management", ("p",)),
            (400, "management token cannot be associated with polic"),
        ),
        (grant_token("x", b"h", "x" * 257, "client", ("p",)), (400, "token name too long")),
        (grant_token("none", b"", "x", "client", ("p",)), (404, "cannot find token none")),
        (grant_token("read", b"", "x", "client", ("p",), True), (400, "cannot toggle global mode of read")),
        (grant_token("read", b"", "x", "client", ("p",), ttl=1), (400, "cannot update expiration TTL of read")),
        (grant_token("read", b"h", "x", "client", ("p",)), (409, "token read already exists")),
        (DeleteAclToken("none"), (400, "Cannot delete nonexistent tokens: none")),
        (PutAclPolicy("we ird", "", "", parse_policy("")), (400, "invalid name 'we ird'")),
        (PutAclPolicy("p" * 129, "", "", parse_policy("")), (400, "invalid name 'ppp")),
        (PutAclPolicy("p", "d" * 257, "", parse_policy("")), (400, "description longer than 256")),
        (PutNamespace("a/b"), (400, "invalid name 'a/b'")),
        (PutNamespace("*"), (400, "invalid name '*'")),
        (PutNamespace("a", "d" * 257), (400, "description longer than 256")),
        (DeleteNamespace("default"), (400, "validation: the default namespace cannot be deleted")),
        (DeleteNamespace("none"), (404, "namespace not found: none")),
    ],
    ids=lambda value: str(value)[:50],
)
def test_a_bad_command_is_refused_and_changes_nothing(
    machine: Machine, command: Command, expected: tuple[int, str]
) -> None:
    tables = [table.sum for table in machine.state._tables()]
    status, text = refusal(machine.do(command))
    assert (status, expected[1] in text) == (expected[0], True), text
    assert [table.sum for table in machine.state._tables()] == tables


def test_all_errors_are_listed_at_once_as_go_lists_them(machine: Machine) -> None:
    outcome = machine.do(grant_token("x", b"h", "x" * 300, "other"))
    assert outcome.text == (
        "token 0 invalid: 2 errors occurred:\n\t* token name too long\n\t* token type must be client or management\n\n"
    )


def test_a_changed_token_keeps_its_secret_and_its_beginning(machine: Machine) -> None:
    old = machine.state.access.token("read")
    assert old is not None
    machine.done(grant_token("read", b"", "renamed", "client", ("write", "nodes")))
    new = machine.state.access.token_of(hashed("secret of read"), 0)
    assert new is not None
    assert (new.name, new.policies, new.modify_index) == ("renamed", ("write", "nodes"), machine.state.index)
    assert (new.create_index, new.create_time) == (old.create_index, old.create_time)


def test_expired_tokens_leave_when_tokens_are_written_a_few_at_a_time(machine: Machine) -> None:
    count = EXPIRED_REMOVED_AT_ONCE + 3
    for number in range(count):
        put_token(machine, f"brief{number:03}", "read", ttl=count * SECOND)
    machine.clock += 2 * count * SECOND
    put_token(machine, "one", "read")
    assert sum(token.accessor_id.startswith("brief") for token in machine.state.access.tokens) == 3
    other = machine.restored()
    for each in (machine, other):
        put_token(each, "two", "read")
        assert not [token for token in each.state.access.tokens if token.accessor_id.startswith("brief")]
    assert machine.fsm.digest() == other.fsm.digest()


def test_data_that_is_kept_survives_a_restore(machine: Machine) -> None:
    other = machine.restored()
    assert other.fsm.digest() == machine.fsm.digest()
    assert other.state.access.token_of(hashed("secret of write"), 0) == machine.state.access.token("write")
    assert other.state.access.is_node_secret(hashed("secret of n2"))
    assert do_as(other, Caller("write"), DeregisterVolume("default", "v")).status == 200
    assert refusal(do_as(other, Caller("read"), DeregisterVolume("default", "v"))) == DENIED


@pytest.mark.parametrize(
    ("kind", "id", "change"),
    [
        (POLICY, "read", lambda m: put_policy(m, "read", "")),
        (POLICY, "read", lambda m: m.done(DeleteAclPolicy("read"))),
        (POLICY, "new", lambda m: put_policy(m, "new", "")),
        (TOKEN, "read", lambda m: m.done(grant_token("read", b"", "x", "client", ("p",)))),
        (TOKEN, "read", lambda m: m.done(DeleteAclToken("read"))),
        (TOKEN, "new", lambda m: put_token(m, "new", "read")),
    ],
)
def test_a_row_that_changed_has_moved_and_the_rest_has_not(
    machine: Machine, kind: str, id: str, change: Callable[[Machine], object]
) -> None:
    index = machine.state.index
    assert not machine.state.access.policies.any_changed_since(index)
    assert not machine.state.access.tokens.any_changed_since(index)
    change(machine)
    for state in (machine.state, machine.restored().state):
        assert state.access.policies.any_changed_since(index) == (kind == POLICY)
        assert state.access.tokens.any_changed_since(index) == (kind == TOKEN)
        assert state.access.source_changed_since((kind, id), index)
        assert not state.access.source_changed_since((kind, "write"), index)


# Namespaces.


def test_a_namespace_goes_only_when_nothing_is_in_it(machine: Machine) -> None:
    machine.done(PutNamespace("web", "d"))
    created = machine.state.index
    machine.done(put_volumes("web", (volume("v"),)))
    machine.done(PutAllocations((allocation("b1", namespace="web"),)))
    machine.done(PutNamespace("web", "e"))
    row = machine.state.namespace("web")
    assert row is not None
    assert (row.description, row.create_index, row.modify_index) == ("e", created, machine.state.index)
    refused = machine.do(DeleteNamespace("web"))
    assert refusal(refused) == (409, "namespace web has volumes, v among them: deregister them first")
    machine.done(DeregisterVolume("web", "v"))
    assert machine.do(DeleteNamespace("web")).text == "namespace web has allocations, b1 among them: they must go first"
    machine.done(DeleteAllocation("b1"))
    before = machine.state.index
    machine.done(DeleteNamespace("web"))
    for state in (machine.state, machine.restored().state):
        assert state.namespace("web") is None
        assert state.namespace_rows.any_changed_since(before)
        assert state.namespace_rows.changed_since("web", before)
        assert not state.namespace_rows.changed_since("default", before)
    assert machine.do(put_volumes("web", (volume("v"),))).status == 400


@pytest.mark.parametrize(
    ("level", "client_status", "status"), [(LEVEL, "complete", 200), (LEVEL, "lost", 409), (12, "complete", 409)]
)
def test_ended_allocations_are_deleted_with_their_namespace(level: int, client_status: str, status: int) -> None:
    machine = Machine(level)
    machine.done(PutNamespace("web", ""))
    machine.done(PutAllocations((allocation("b1", namespace="web", client_status=client_status),)))
    assert machine.do(DeleteNamespace("web")).status == status
    assert (machine.state.allocation("b1") is None) == (status == 200)
