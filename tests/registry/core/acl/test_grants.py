"""Roles, tokens and sessions of level 3 in the state machine: how long they last, and what ends with what."""

from tests.registry.core.acl.access import hashed, prepared
from tests.registry.core.machine import Machine, grant_token
from volstore.registry.api.acl.auth_methods import SECRET_MOVES, SECRET_UNKNOWN, with_kept_secret
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import (
    ONE_TIME_LIFE,
    DeleteAclToken,
    OfferSession,
    OpenSession,
    PutAclPolicy,
    PutAclRole,
    PutAclToken,
    PutJobPolicy,
    ttl_of,
)
from volstore.registry.core.acl.methods import DeleteAuthMethod, LogIn, PutAuthMethod, PutBindingRule
from volstore.registry.core.acl.rows import AclPolicy, AclToken, GrantedToken, JobAcl, JobPolicy, MethodConfig
from volstore.registry.core.acl.tables import ONE_FAMILY
from volstore.registry.core.legacy.commands import PutAclTokenV1
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.namespaces.rows import FullNamespace
from volstore.registry.core.store.outcomes import Outcome

HOUR = 3600 * 10**9


def open_session(machine: Machine, accessor: str, session: str, lasts: int = 8 * HOUR) -> int:
    machine.done(OfferSession(accessor, hashed(f"once {session}")))
    return machine.do(OpenSession(hashed(f"once {session}"), session, hashed(session), lasts)).status


def live(machine: Machine, accessor: str) -> bool:
    return machine.state.access.token(accessor, machine.state.log_time) is not None


def test_a_session_lasts_as_long_as_it_was_given_and_never_longer_than_its_token() -> None:
    machine = prepared().measured()
    machine.done(PutAclToken("brief", hashed("brief"), kind="management", ttl=HOUR, lasts=HOUR))
    assert open_session(machine, "brief", "short", lasts=60 * 10**9) == 200
    assert open_session(machine, "brief", "long") == 200
    machine.pass_(61)
    assert (live(machine, "short"), live(machine, "long")) == (False, True)
    machine.pass_(3600)
    assert (live(machine, "brief"), live(machine, "long")) == (False, False)
    assert machine.restored().fsm.digest() == machine.fsm.digest()


def test_a_one_time_token_is_good_for_ten_minutes_and_the_newest_alone_counts() -> None:
    machine = prepared().measured()
    machine.done(OfferSession("read", hashed("first")))
    machine.done(OfferSession("read", hashed("second")))
    assert machine.do(OpenSession(hashed("first"), "s", hashed("s"), HOUR)).status == 403
    assert machine.state.access.next_expiry() == machine.state.log_time + ONE_TIME_LIFE  # so log time moves on
    machine.pass_(600)
    assert machine.do(OpenSession(hashed("second"), "s", hashed("s"), HOUR)).status == 403
    assert not len(machine.state.access.one_time)


def test_sessions_end_with_their_token_whatever_takes_its_accessor_later() -> None:
    machine = prepared()
    assert open_session(machine, "read", "session") == 200
    machine.done(DeleteAclToken("read"))
    assert not live(machine, "session")
    machine.done(PutAclToken("read", hashed("other"), kind="management"))
    assert not live(machine, "session")


def test_one_token_has_a_bounded_number_of_sessions_and_the_oldest_makes_room_on_every_member() -> None:
    machine = prepared()
    for number in range(ONE_FAMILY):
        assert open_session(machine, "read", f"s{number:02}") == 200
    other = machine.restored()
    for one in (machine, other):
        assert open_session(one, "read", "another") == 200
        assert (live(one, "s00"), live(one, "s01"), live(one, "another")) == (False, True, True)
    assert machine.fsm.digest() == other.fsm.digest()


def test_a_token_of_before_keeps_its_ttl_when_it_is_changed() -> None:
    machine = prepared()
    machine.done(grant_token("old", hashed("old"), "x", "management", ttl=HOUR))
    machine.done(PutAclToken("old", name="y", kind="management", ttl=HOUR))
    token = machine.state.access.token("old")
    assert token is not None
    assert (token.name, ttl_of(token)) == ("y", HOUR)
    machine.clock += 2 * HOUR
    machine.done(PutNamespace("x"))
    assert not live(machine, "old")


def test_a_secret_is_one_tokens_or_one_nodes() -> None:
    machine = prepared()
    for taken in ("secret of read", "secret of n1"):
        assert machine.do(PutAclToken("thief", hashed(taken), kind="management")).status == 409
        assert machine.do(OfferSession("write", hashed(taken))).status == 409


def test_rows_are_read_back_as_the_command_that_wrote_them_made_them() -> None:
    machine = prepared()
    rules = parse_policy("")
    machine.done(PutJobPolicy("job", "", "", rules, JobAcl("default", "web")))
    machine.done(PutAclRole("1", "role", "", ("read",), True))
    machine.done(PutNamespace("web", meta={"k": "v"}))
    machine.done(PutAclTokenV1("old", b"old", kind="management"))
    for state in (machine.state, machine.restored().state):
        assert type(state.access.policies.rows["job"]) is JobPolicy
        assert type(state.access.policies.rows["read"]) is AclPolicy
        assert type(state.access.tokens.rows["read"]) is GrantedToken
        assert type(state.access.tokens.rows["old"]) is AclToken
        assert type(state.namespace("web")) is FullNamespace
        role = state.access.role_named("role")
        assert role is not None
        assert role.id == "1"
    machine.done(PutAclPolicy("job", "", "", rules))
    assert type(machine.state.access.policies.rows["job"]) is AclPolicy


def test_a_user_that_logs_in_gets_nothing_by_a_method_or_rule_that_changed_meanwhile() -> None:
    machine = prepared()
    method = machine.done(PutAuthMethod("m", "JWT", "global", HOUR, MethodConfig(), b"key")).index
    rule = machine.done(PutBindingRule("r", "", "m", "", "management", "", True)).index

    def log_in(method: int, rule: int, accessor: str = "in") -> Outcome:
        return machine.do(LogIn("m", method, (("r", rule),), "ann", accessor, hashed(accessor), "x", management=True))

    assert log_in(method, rule + 1).status == 409
    assert log_in(method - 1, rule).status == 409
    assert log_in(method, rule).status == 200
    token = machine.state.access.tokens.rows["in"]
    assert (token.type, token.global_, ttl_of(token)) == ("management", True, HOUR)
    assert machine.restored().fsm.digest() == machine.fsm.digest()
    machine.done(DeleteAuthMethod("m"))
    assert not len(machine.state.access.rules)
    assert log_in(method, rule, "late").status == 409


def test_one_default_a_type() -> None:
    machine = prepared()
    machine.done(PutAuthMethod("a", "JWT", "local", HOUR, MethodConfig(), b"", default=True))
    machine.done(PutAuthMethod("b", "OIDC", "local", HOUR, MethodConfig(), b"", default=True))
    refused = machine.do(PutAuthMethod("c", "JWT", "local", HOUR, MethodConfig(), b"", default=True))
    assert refused.text == "default auth method for type JWT already exists: a"
    machine.done(PutAuthMethod("a", "JWT", "local", HOUR, MethodConfig(), b""))
    assert machine.do(PutAuthMethod("a", "OIDC", "local", HOUR, MethodConfig(), b"")).status == 400


def test_a_kept_secret_stays_with_its_provider_whatever_else_is_written_meanwhile() -> None:
    machine, ours, other = prepared(), "https://id.example.org", "https://elsewhere.example.org"

    def method(url: str, secret: str, *, keeps: bool = False) -> PutAuthMethod:
        config = MethodConfig(discovery_url=url, client_secret=secret)
        return PutAuthMethod("m", "OIDC", "local", HOUR, config, b"", keeps_secret=keeps)

    assert with_kept_secret(machine.state, method(ours, "redacted", keeps=True)) == SECRET_UNKNOWN
    machine.done(method(ours, "old"))
    assert with_kept_secret(machine.state, method(other, "", keeps=True)) == SECRET_MOVES
    under_way = with_kept_secret(machine.state, method(ours, "redacted", keeps=True))
    assert isinstance(under_way, PutAuthMethod)
    machine.done(method(other, "new"))
    machine.done(under_way)
    config = machine.state.access.methods.rows["m"].config
    assert (config.discovery_url, config.client_secret) == (ours, "old")
