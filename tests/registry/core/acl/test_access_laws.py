"""Laws of access control for any commands in any order: one state on all members, and no right without a grant."""

from hashlib import sha256

from hypothesis import given, settings
from hypothesis import strategies as st

from tests.registry.core.machine import SECOND, Machine, fsm_at, grant_token, node, put_node, put_volumes, volume
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import (
    BootstrapAcl,
    DeleteAclPolicy,
    DeleteAclRole,
    DeleteAclToken,
    OfferSession,
    OpenSession,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutClusterKeys,
    PutJobPolicy,
    RoleName,
)
from volstore.registry.core.acl.methods import DeleteAuthMethod, LogIn, PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import Caller, JobAcl, KeyHolder, MethodConfig
from volstore.registry.core.cluster_commands import AdvanceTime
from volstore.registry.core.codec import Stamped, encode
from volstore.registry.core.commands import Command
from volstore.registry.core.fsm import Fsm
from volstore.registry.core.legacy.commands import (
    RegisterVolumesV2,
    ReplaceRegistry,
    RestoreBackupV1,
    RestoreForeignBackup,
)
from volstore.registry.core.namespaces.commands import DeleteNamespace, PutNamespace
from volstore.registry.core.nodes.commands import DeleteNode
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.outcomes import decode_outcome
from volstore.registry.core.volumes.commands import DeregisterVolume

TEXTS = (
    'namespace "default" { policy = "write" } plugin { policy = "read" }',
    'namespace "*" { policy = "write" } node { policy = "write" }',
    'namespace "default" { policy = "deny" }',
    "",
)


def hashed(text: str) -> bytes:
    return sha256(text.encode()).digest()


accessors = st.sampled_from(("a", "b", "c"))
role_names = st.sampled_from(("r", "q"))
policy_names = st.sampled_from(("p", "q", "anonymous"))
namespaces = st.sampled_from(("default", "web"))
commands = st.one_of(
    st.builds(lambda accessor, reset: BootstrapAcl(accessor, hashed(accessor), reset), accessors, st.integers(0, 12)),
    st.builds(
        lambda name, text: PutAclPolicy(name, "", text, parse_policy(text)), policy_names, st.sampled_from(TEXTS)
    ),
    st.builds(DeleteAclPolicy, policy_names),
    st.builds(
        lambda accessor, new, kind, policies, ttl: grant_token(
            accessor, hashed(accessor) if new else b"", "", kind, tuple(policies), False, ttl * SECOND
        ),
        accessors,
        st.booleans(),
        st.sampled_from(("client", "management")),
        st.lists(policy_names, max_size=2),
        st.integers(0, 4),
    ),
    st.builds(DeleteAclToken, accessors),
    st.builds(
        lambda accessor, new, kind, policies, roles, lasts: PutAclToken(
            accessor,
            hashed(accessor) if new else b"",
            "",
            kind,
            tuple(policies),
            tuple(RoleName(name=role) for role in roles),
            lasts=lasts * SECOND,
        ),
        accessors,
        st.booleans(),
        st.sampled_from(("client", "management")),
        st.lists(policy_names, max_size=2),
        st.lists(role_names, max_size=2),
        st.integers(0, 4),
    ),
    st.builds(
        lambda id, name, policies, new: PutAclRole(id, name, "", tuple(policies), new),
        st.sampled_from(("1", "2")),
        role_names,
        st.lists(policy_names, min_size=1, max_size=2),
        st.booleans(),
    ),
    st.builds(DeleteAclRole, st.sampled_from(("1", "2"))),
    st.builds(lambda accessor: OfferSession(accessor, hashed(f"once {accessor}")), accessors),
    st.builds(
        lambda accessor, session, lasts: OpenSession(
            hashed(f"once {accessor}"), session, hashed(session), lasts * SECOND
        ),
        accessors,
        st.sampled_from(("a", "s", "t")),
        st.integers(1, 20),
    ),
    st.just(PutAuthMethod("m", "JWT", "local", 60 * SECOND, MethodConfig(), b"key")),
    st.just(DeleteAuthMethod("m")),
    st.builds(PutClusterKeys, st.just((KeyHolder("s1", b"p", ((1, b"c"),)),)), st.just(1), st.integers(0, 4)),
    st.builds(lambda new: PutBindingRule("1", "", "m", "", "management", "", new), st.booleans()),
    st.builds(
        lambda accessor, method, rule: LogIn(
            "m", method, (("1", rule),), "ann", accessor, hashed(accessor), "", ("p",)
        ),
        accessors,
        st.integers(1, 12),
        st.integers(1, 12),
    ),
    st.builds(lambda text: PutJobPolicy("p", "", text, parse_policy(text), JobAcl("default")), st.sampled_from(TEXTS)),
    st.builds(lambda name: PutNamespace(name, meta={"a": "b"}), namespaces),
    st.builds(PutNamespace, namespaces),
    st.builds(DeleteNamespace, namespaces),
    st.builds(lambda secret: put_node(node("n1", secret_hash=hashed(secret))), st.sampled_from(("s", "t"))),
    st.builds(DeleteNode, st.just("n1")),
    st.builds(lambda namespace: put_volumes(namespace, (volume("v"),)), namespaces),
    st.builds(lambda namespace: RegisterVolumesV2((volume("v", namespace=namespace),)), namespaces),
    st.builds(DeregisterVolume, namespaces, st.just("v")),
)
callers = st.one_of(
    st.none(),
    st.builds(Caller, accessors),
    st.just(Caller()),
    st.builds(Caller, node_secret_hash=st.sampled_from(("s", "t")).map(hashed)),
)


def _backup(*, measured: bool) -> bytes:
    """Of another cluster, whose log time is ahead of what the steps reach, with rows under the same names."""
    machine = Machine().measured() if measured else Machine()
    machine.report("n1", secret_hash=hashed("s"))
    machine.done(PutAclPolicy("p", "", TEXTS[1], parse_policy(TEXTS[1])))
    machine.done(PutAclRole("1", "q", "", ("p",), new=True))
    machine.done(PutAclToken("a", hashed("a"), "", "client", (), (RoleName(name="q"),), lasts=30 * SECOND))
    machine.done(grant_token("b", hashed("b"), "", "management"))
    machine.done(OfferSession("b", hashed("once b")))
    machine.done(OpenSession(hashed("once b"), "s", hashed("s of b"), 60 * SECOND))
    return b"".join(machine.state.capture().chunks())


def _restore(backup: bytes, last: type[RestoreBackup | ReplaceRegistry | RestoreBackupV1]) -> list[Stamped]:
    begin = BeginRestore("r", len(backup), sha256(backup).digest())
    said: tuple[Command, ...] = (begin, RestorePiece("r", 1, backup), last("r"))
    return [Stamped(SECOND, command) for command in said]


restores_of_backups = st.builds(
    _restore,
    st.sampled_from([_backup(measured=True), _backup(measured=False)]),
    st.sampled_from(
        (ReplaceRegistry, ReplaceRegistry, RestoreBackup, RestoreBackupV1, RestoreForeignBackup, RestoreBackup)
    ),
)
one_step = st.builds(Stamped, st.integers(1, 20).map(lambda t: t * SECOND), commands, st.none(), callers)
begins_measuring = st.just(Stamped(SECOND, AdvanceTime(0, 0, SECOND)))
steps = st.lists(
    st.one_of(*[one_step.map(lambda one: [one])] * 25, restores_of_backups, begins_measuring.map(lambda one: [one])),
    max_size=25,
).map(lambda groups: [step for group in groups for step in group])


def restored(fsm: Fsm) -> Fsm:
    other = Fsm()
    other.restore(list(fsm.capture().chunks()))
    return other


@settings(max_examples=100, deadline=None)
@given(steps, st.sets(st.integers(0, 25)))
def test_two_machines_agree_though_one_is_restored_on_its_way(done: list[Stamped], restores: set[int]) -> None:
    straight, other = fsm_at(), fsm_at()
    for number, step in enumerate(done):
        if number in restores:
            other = restored(other)
        assert straight.apply(encode(step)) == other.apply(encode(step))
        assert straight.digest() == other.digest()
    assert list(straight.capture().chunks()) == list(other.capture().chunks())


@settings(max_examples=100, deadline=None)
@given(steps)
def test_a_caller_that_is_denied_changes_nothing_and_only_management_changes_rights(done: list[Stamped]) -> None:
    fsm = fsm_at()
    for step in done:
        access = fsm.state.access
        tables = [table.sum for table in fsm.state._tables()]
        rights = [table.sum for table, _, _ in access.stored()]
        token = access.token(step.caller.accessor_id) if step.caller is not None else None
        may_all = step.caller is None or (token is not None and access.acl(token).management)
        outcome = decode_outcome(fsm.apply(encode(step)))
        if outcome.status == 403:
            assert [table.sum for table in fsm.state._tables()] == tables
        if not may_all and not isinstance(step.command, BootstrapAcl | OfferSession | OpenSession):
            assert [table.sum for table, _, _ in access.stored()] == rights


@settings(max_examples=100, deadline=None)
@given(steps)
def test_every_token_is_found_by_its_secret_until_it_expires_and_nothing_else_is(done: list[Stamped]) -> None:
    fsm = fsm_at()
    for step in done:
        fsm.apply(encode(step))
    now, access = fsm.state.log_time, fsm.state.access
    for accessor in ("a", "b", "c"):
        row = access.tokens.get(accessor)
        found = access.token_of(hashed(accessor), now)
        assert found == (row if row is not None and not access.expired(row, now) else None)
    holders = {row.secret_hash for row in fsm.state.nodes() if row.secret_hash}
    assert {secret for secret in map(hashed, ("s", "t")) if access.is_node_secret(secret)} == holders


@settings(max_examples=100, deadline=None)
@given(steps)
def test_nothing_is_ever_in_a_namespace_that_is_not_there(done: list[Stamped]) -> None:
    fsm = fsm_at()
    for step in done:
        fsm.apply(encode(step))
        there = {row.name for row in fsm.state.namespaces()}
        assert "default" in there
        assert {name for name in ("default", "web") if fsm.state.volume(name, "v") is not None} <= there
