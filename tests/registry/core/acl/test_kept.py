"""Restores that keep access control and replace everything else."""

from hashlib import sha256

from tests.registry.core.machine import Machine, grant_token, volume
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import OfferSession, PutAclPolicy, PutAclRole, PutAclToken, RoleName
from volstore.registry.core.nodes.rows import Node
from volstore.registry.core.restores.commands import BeginRestore, RestoreBackup, RestorePiece
from volstore.registry.core.store.logtime import MAX_STEP

HOUR = 3600 * 10**9
RULES = 'namespace "default" { policy = "read" }'


def hashed(secret: str) -> bytes:
    return sha256(secret.encode()).digest()


def grant(machine: Machine, name: str, rules: str = RULES) -> None:
    """A policy, a role with it, a token with that role, and one that expires."""
    machine.done(PutAclPolicy(name, "", rules, parse_policy(rules)))
    machine.done(PutAclRole(f"role-{name}", name, "", (name,), new=True))
    machine.done(PutAclToken(f"token-{name}", hashed(name), kind="client", roles=(RoleName(name=name),)))
    machine.done(grant_token(f"short-{name}", hashed(f"short-{name}"), "", "management", ttl=HOUR))


def test_tokens_and_what_they_may_do_stay_and_those_of_the_backup_do_not_come() -> None:
    machine = Machine().measured()
    machine.report("n1", secret_hash=hashed("the node's"))
    machine.register(volume("old"))
    grant(machine, "old", 'namespace "*" { policy = "write" }')
    backup = b"".join(machine.state.capture().chunks())

    present = Machine().measured()
    grant(present, "new")
    present.register(volume("new"))
    before = present.restored().state.access
    present.done(BeginRestore("r", len(backup), sha256(backup).digest()))
    present.done(RestorePiece("r", 1, backup))
    present.done(RestoreBackup("r", keep_access=True, foreign=True))

    for state in (present.state, present.restored().state):  # the latter as a member that gets a snapshot has it
        access = state.access
        assert state.volume("default", "old") is not None
        assert state.volume("default", "new") is None
        assert [list(table) for table, _, _ in access.stored()] == [list(table) for table, _, _ in before.stored()]
        assert access.token_of(hashed("old"), state.log_time) is None
        assert access.is_node_secret(hashed("the node's"))
        token = access.token_of(hashed("new"), state.log_time)
        assert token is not None
        assert access.policies_of(token) == ("new",)
        assert access.token_of(hashed("short-new"), state.log_time) is not None
        assert access.token_of(hashed("short-new"), state.log_time + 2 * HOUR) is None
    assert present.fsm.digest() == present.restored().fsm.digest()
    assert isinstance(present.node("n1"), Node)


def test_tokens_that_are_kept_live_as_long_as_before_though_the_backup_is_of_a_later_log_time() -> None:
    later = Machine()
    later.clock += 90 * 24 * HOUR
    later.report("n1")
    later.measured()
    backup = b"".join(later.state.capture().chunks())
    for present in (Machine().measured(), Machine()):
        grant(present, "new")
        present.done(OfferSession("short-new", hashed("once")))
        present.done(BeginRestore("r", len(backup), sha256(backup).digest()))
        present.done(RestorePiece("r", 1, backup))
        present.done(RestoreBackup("r", keep_access=True))
        for state in (present.state, present.restored().state):
            access, now = state.access, state.log_time
            assert access.token_of(hashed("short-new"), now + HOUR // 2) is not None
            assert access.token_of(hashed("short-new"), now + HOUR + MAX_STEP) is None
            assert access.one_time_of(hashed("once"), now) is not None
        present.pass_(2 * HOUR / 10**9)
        assert present.state.access.tokens.get("short-new") is None
