"""The notices of claims whose tokens have ended, and of tokens that will soon end."""

import pytest

from tests.problems import seen
from tests.registry.core.acl.access import do_as, put_policy, put_token
from tests.registry.core.machine import SECOND, Machine, put_volumes, volume
from volstore.registry.core.acl.rows import Caller
from volstore.registry.core.claims.named import ClaimByName, ReleaseByName
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.joining.commands import PutJoinToken
from volstore.registry.core.nodes.plugin_commands import RegisterPlugin
from volstore.registry.health import checks

HOUR = 3600 * SECOND


@pytest.fixture
def machine():
    made = Machine().measured()
    made.done(RegisterPlugin("p"))
    made.done(put_volumes("default", (volume(),)))
    put_policy(made, "mount", 'namespace "default" { capabilities = ["csi-mount-volume"] }')
    return made


def texts(machine, kind, now=0):
    return [found.text for found in checks.of_cluster(seen(machine.state, now=now)) if found.kind == kind]


def test_a_claim_is_named_from_its_tokens_end_until_it_is_taken_away(machine):
    put_token(machine, "app", "mount", ttl=60 * SECOND)
    assert do_as(machine, Caller("app"), ClaimByName("default", "v", "web", WRITE)).status == 200
    assert texts(machine, "claim-without-token") == []
    machine.pass_(120)
    (text,) = texts(machine, "claim-without-token")
    (claim,) = machine.volume("v").write_claims.values()
    assert text.endswith(f"volstore volume release --force -- v web/{claim.number}")
    assert text in [found.text for found in checks.of_volume(seen(machine.state), machine.volume("v"))]
    machine.done(ReleaseByName("default", "v", "web", claim.number, force=True))
    assert texts(machine, "claim-without-token") == []


def test_a_claim_that_was_made_without_a_token_is_not_named(machine):
    machine.done(ClaimByName("default", "v", "web", WRITE))
    assert texts(machine, "claim-without-token") == []


@pytest.mark.parametrize(("life", "warned"), [(24, 6), (24 * 365, 24 * 7)])
def test_a_token_is_named_before_its_end(machine, life, warned):
    put_token(machine, "app", "mount", ttl=life * HOUR)
    put_token(machine, "for-ever", "mount")
    machine.done(PutJoinToken(accessor_id="join", secret_hash=b"j" * 32, role="node", ttl=life * HOUR))
    end = machine.state.access.token("app").expiration_time
    assert texts(machine, "token-ends", end - warned * HOUR - 1) == []
    (text,) = texts(machine, "token-ends", end - warned * HOUR + 60 * SECOND)
    assert text.startswith('the token "app" (app) ends at 20')
