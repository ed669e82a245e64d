"""A review needs no token that writes, and a saved plan does exactly what it shows, or nothing."""

import pytest

from tests.cli.conftest import read, write
from tests.cli.repository.helpers import SECRET, rules, volume, with_volumes
from volstore.registry.core.acl.commands import PutAclRole
from volstore.registry.core.facts.commands import SetFacts
from volstore.registry.core.plans.commands import ApplyPlan
from volstore.registry.core.volumes.commands import DeregisterVolume

READER = rules("*", "read")
REVIEWER = READER + 'operator {\n  capabilities = ["definitions-read"]\n}\n'
ACCESS = {"reviewer.hcl": REVIEWER}
BEFORE = ACCESS | with_volumes(volume("shop/a", "1", SECRET), volume("shop/b", "2"), volume("shop/c", "3"))
BEFORE |= {"old.hcl": rules("shop")}
AFTER = ACCESS | with_volumes(volume("shop/a", "1", 'name = "n"'), volume("shop/c", "3"), volume("new/d", "4"))
AFTER |= {"ns.hcl": 'name = "new"', "new.hcl": rules("new")}


@pytest.fixture
async def reviewer(site):
    await site.applied(BEFORE)
    return await site.token_with("reviewer", REVIEWER)


@pytest.fixture
async def shown(site, reviewer):
    """The lines of the reviewer's plan, which is saved as plan.json."""
    planned = await site.apply(AFTER, "--out=plan.json", token=reviewer)
    assert planned.code == 2, planned
    assert "Not checked with this token: whether the token that applies may" in planned.stderr
    return planned.stdout.splitlines()[:-1]


async def test_a_readers_plan_is_what_a_writer_then_applies(site, reviewer, shown):
    assert shown == [
        "- shop/b",
        "+ namespace new",
        "+ policy new",
        '~ shop/a: name nothing → "n"',
        "+ new/d",
        "- policy old",
    ]
    assert (await site("apply", "plan.json", token=reviewer)).code == 1
    assert (await site("volume", "apply", "plan.json")).code == 1
    await site("volume", "claim", "--namespace=shop", "--holder=app", "--mode=write", "c")
    applied = await site("apply", "plan.json")
    assert (applied.code, applied.stdout.splitlines()[:-1]) == (0, shown)
    assert (await site.apply(AFTER, "--dry-run", token=reviewer)).code == 0
    assert (await site("apply", "plan.json")).code == 0


@pytest.mark.parametrize(
    "text",
    [
        volume("shop/late", "9"),
        volume("shop/a", "1", 'secrets { key = "rotated" }'),
        volume("shop/b", "2", 'meta { still = "needed" }'),
        volume("shop/c", "3", 'name = "drift"'),
    ],
)
async def test_a_saved_plan_does_nothing_after_a_change_that_matters(site, shown, text):
    write("other.hcl", text)
    assert (await site("volume", "register", "other.hcl")).code == 0
    index, refused = site.state.index, await site("apply", "plan.json")
    assert (refused.code, "somebody else has changed volume" in refused.stderr, site.state.index) == (1, True, index)


async def test_an_edited_plan_does_not_do_more_than_it_shows(site, shown):
    write("plan.json", read("plan.json").replace('"Name": "n"', '"Name": "other"'))
    assert ((await site("apply", "plan.json")).code, site.state.namespace("new")) == (1, None)


@pytest.mark.parametrize(
    "command",
    [
        SetFacts("shop", "a", {"backup_pause": "5s"}),
        SetFacts("shop", "b", {"backup_pause": "5s"}),
        DeregisterVolume("shop", "a"),
        PutAclRole("id", "late", policies=("old",), new=True),
    ],
)
async def test_the_log_refuses_a_plan_that_another_writer_has_overtaken(site, shown, monkeypatch, command):
    submit = site.registry.submit

    async def overtaken(plan, *more):
        if isinstance(plan, ApplyPlan):
            assert site.registry.apply(command).status == 200
            site.digests = [table.sum for table in site.state._tables() if table.name != "outcomes"]
        return await submit(plan, *more)

    monkeypatch.setattr(site.registry, "submit", overtaken)
    assert (await site("apply", "plan.json")).code == 1
    assert [table.sum for table in site.state._tables() if table.name != "outcomes"] == site.digests


@pytest.mark.parametrize("secret", ["hidden", "rotated"])
async def test_secrets_stay_out_of_the_plan_and_come_from_their_file(site, reviewer, secret):
    files = BEFORE | {"v0.hcl": volume("shop/a", "1", SECRET.replace("hidden", secret))}
    planned = await site.apply(files, "--out=plan.json", token=reviewer)
    assert (planned.code, planned.stdout.splitlines()[0]) == (2, "? shop/a: secrets not compared")
    assert secret not in read("plan.json")
    write("git/v0.hcl", files["v0.hcl"].replace('"1"', '"9"'))
    assert "has changed: make the plan again" in (await site("apply", "plan.json")).stderr
    write("git/v0.hcl", files["v0.hcl"])
    assert (await site("apply", "plan.json")).code == 0
    assert site.state.volume("shop", "a").secrets == {"key": secret}


async def test_a_reader_cannot_test_a_password_by_a_refusal(site, reviewer):
    def files(password):
        return BEFORE | {"v1.hcl": volume("shop/b", "2", f'mount_options {{ mount_flags = ["password={password}"] }}')}

    await site.applied(files("right"))
    await site("volume", "claim", "--namespace=shop", "--holder=app", "--mode=write", "b")
    right, wrong = [await site.apply(files(it), "--dry-run", "--json", token=reviewer) for it in ("right", "wrong")]
    assert right == wrong


async def test_a_plan_says_what_its_token_cannot_see(site, reviewer):
    token = await site.token_with("reader", READER)
    planned = await site.apply(AFTER, "--dry-run", token=token)
    assert (planned.code, "? policy new" in planned.stdout, "- shop/b" in planned.stdout) == (2, True, True)
    assert ("old" in planned.stdout, "definitions-read" in planned.stderr) == (False, True)
    assert "isn't saved" in await site.refused(AFTER, "--out=plan.json", token=token)
    assert (await site("export", "-o", "out", token=token)).code == 1
