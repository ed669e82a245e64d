"""One plan covers namespaces, plugins, classes, policies, roles, auth methods, binding rules and volumes."""

import hashlib
import json
from pathlib import Path

import pytest

from tests.cli.conftest import write
from tests.cli.repository.conftest import check_out
from tests.cli.repository.helpers import BASE, METHOD, SECRET, rules, volume, with_volumes
from volstore.registry.core.acl.methods import LogIn

ROLE = {"Name": "devs", "Policies": ["shop"]}
RULE = {"AuthMethod": "sso", "BindType": "role", "BindName": "devs", "Selector": "devs in list.groups"}
TEAM = with_volumes(volume("shop/db", "1", 'class = "fast"')) | {
    "team/shop.policy.hcl": rules("shop"),
    "team/devs.json": ROLE,
    "sso.json": METHOD | {"Config": METHOD["Config"] | {"OIDCClientSecret": "hidden"}},
    "rule.json": RULE,
    "fast.hcl": f'class "fast" {{\nplugin_id = "nfs"\nnamespaces = ["shop"]\nkeep_deleted = "72h"\n{SECRET}\n}}',
}
NAMESPACE = """
name        = "shop"
description = "The shop"
capabilities {
  enabled_task_drivers  = ["docker", "exec"]
  disabled_task_drivers = ["raw_exec"]
}
node_pool_config {
  default = "fast"
  allowed = []
}
meta {
  owner = "Shop"
  open  = true
}
"""


def without(files, *names):
    return {name: content for name, content in files.items() if name not in names}


async def test_a_teams_first_commit_is_one_ordered_plan_and_its_revert_another(site):
    empty = await site.export()
    named = [line.split()[1] for line in (await site.applied(TEAM)).splitlines()[:-1]]
    assert named == ["namespace"] * 2 + ["plugin", "class", "policy", "role", "auth-method", "binding-rule", "shop/db"]
    assert (await site.applied(empty)).endswith("1 deregistered, 8 deleted, 1 unchanged\n")
    assert await site.export() == empty


@pytest.mark.parametrize("form", [(), ("--json",)])
async def test_an_export_rebuilds_the_registry_and_has_no_secret(sites, form):
    first, second = await sites(), await sites()
    await first.applied(
        TEAM | {"shop.hcl": NAMESPACE, "odd.json": {"Name": "odd", "Rules": rules("shop").replace("\n", "\r\n")}}
    )
    await first("acl", "policy", "apply", '--description=For "the" shop', "shop", "git/team/shop.policy.hcl")
    exported = await first.export(*form)
    assert "hidden" not in str(exported)
    assert await first.applied(exported) == f"{len(exported)} unchanged\n"
    assert first.state.classes.get("fast").secrets == {"key": "hidden"}
    rebuilt = await second.apply(exported)
    assert (rebuilt.code, "OIDCClientSecret has a placeholder" in rebuilt.stderr) == (0, True)
    assert (await second.apply(exported, "--dry-run")).code == 0
    await second.applied(whole := await first.export("--secrets"))
    assert await second.export("--secrets") == whole


async def test_namespace_apply_reads_nomads_file(site):
    write("shop.hcl", NAMESPACE)
    assert (await site("namespace", "apply", "shop.hcl")).stdout == 'Successfully applied namespace "shop"!\n'
    row = site.state.namespace("shop")
    assert (row.meta, row.node_pools.allowed, row.node_pools.denied) == ({"owner": "Shop", "open": "1"}, (), None)
    assert "Failed to read shpo.hcl" in (await site("namespace", "apply", "shpo.hcl")).stderr


@pytest.mark.parametrize(
    ("name", "why"),
    [
        ("team/shop.policy.hcl", "role devs uses it"),
        ("sso.json", "binding rule"),
        ("fast.hcl", "class fast is in use"),
        ("nfs.hcl", "volume shop/db uses it"),
        ("shop.hcl", "namespace shop has volumes"),
    ],
)
async def test_what_is_in_use_is_not_removed(site, name, why):
    await site.applied(TEAM)
    assert why in await site.refused(without(TEAM, name))


@pytest.mark.parametrize("grant", ["--policy=shop", "--role=devs"])
async def test_what_a_token_uses_is_not_removed(site, grant):
    await site.applied(TEAM)
    assert (await site("acl", "token", "create", "--name=ci", grant)).code == 0
    assert '("ci") uses it' in await site.refused(without(TEAM, "team/shop.policy.hcl", "team/devs.json"))


async def test_the_plan_names_a_missing_namespace_and_shows_only_changed_rules(site):
    await site.applied(TEAM)
    planned = await site.apply(TEAM | {"team/shop.policy.hcl": rules("shpo")}, "--dry-run")
    assert planned.stdout.startswith('~ policy shop: rules\n    -namespace "shop" {\n    +namespace "shpo" {\n')
    assert "plugin" not in planned.stdout
    assert '"shpo", which doesn\'t exist [git/team/shop.policy.hcl:1]' in planned.stderr


async def test_a_plan_does_not_lock_its_caller_out(site):
    files = TEAM | {"admins.json": {"AuthMethod": "sso", "BindType": "management"}}
    await site.applied(files)
    secret, method = "5b78ea2c-0f4d-4f0c-8a55-0d6f3f0c5f41", site.state.access.methods.get("sso")
    login = LogIn(
        "sso",
        method.modify_index,
        (),
        "ana",
        secret[::-1],
        hashlib.sha256(secret.encode()).digest(),
        "",
        management=True,
    )
    assert site.registry.apply(login).status == 200
    other_client = METHOD | {"Config": METHOD["Config"] | {"OIDCClientID": "other"}}
    for changed in (TEAM, files | {"sso.json": other_client}):
        assert "could lock you out" in await site.refused(changed, token=secret)
    await site.applied(without(files, "rule.json"), token=secret)


async def test_a_narrow_scope_leaves_the_other_kinds_alone(site):
    await site.applied(TEAM)
    volumes, whole = {"v.hcl": TEAM["v0.hcl"]}, await site.export()
    await site.applied(volumes, "--namespace=shop")
    assert (await site("volume", "apply", "--yes", "--prune", "--namespace=*", "git")).code == 0
    await site.applied({"team/shop.policy.hcl": rules("shop"), "devs.json": ROLE}, "--kind=policy", "--kind=role")
    assert await site.export() == whole
    assert "outside the scope" in await site.refused(volumes | {"shop.hcl": rules("billing")}, "--namespace=shop")


@pytest.mark.parametrize("folder", ["git/volumes", "git/volumes/shop", "git/namespaces"])
async def test_a_part_of_an_export_prunes_nothing(site, folder):
    await site.applied(TEAM)
    check_out(whole := await site.export())
    refused = await site("apply", "--yes", "--prune", "--namespace=*", folder)
    assert (refused.code, "was given only in part" in refused.stderr, await site.export()) == (1, True, whole)


async def test_the_policy_of_a_node_is_no_part_of_the_repository(site):
    node = "d5000001-0000-4000-8000-000000000001"
    await site.token_with(f"node-{node}", rules("shop"))
    assert (await site("acl", "token", "create", f"--node={node}")).code == 0
    assert list(await site.export()) == ["namespaces/default.hcl"]
    await site.applied(BASE)


async def test_objects_wait_for_each_other(site):
    def files(default, name):
        methods = [METHOD | {"Name": it, "Default": it == default} for it in "ab"]
        return BASE | {"sso.json": methods, "c.hcl": f'class "{name}" {{\nplugin_id = "nfs"\nprefix = "db"\n}}'}

    await site.applied(files("b", "old"))
    await site.applied(files("a", "new"))
    assert (site.state.access.methods.get("a").default, list(site.state.classes.rows)) == (True, ["new"])


async def test_a_class_does_not_lose_its_bin_in_silence(site):
    await site.applied(TEAM)
    shorter = TEAM | {"fast.hcl": TEAM["fast.hcl"].replace('keep_deleted = "72h"', "")}
    assert 'write: keep_deleted = "72h"' in await site.refused(shorter)


@pytest.mark.parametrize("kind", ["class", "volume"])
@pytest.mark.parametrize("left", ["", 'mount_options { fs_type = "xfs" }'])
async def test_a_deleted_line_does_not_take_a_secret_mount_flag_along(site, kind, left):
    def files(line):
        if kind == "volume":
            return with_volumes(volume("shop/db", "1", line))
        return with_volumes() | {"fast.hcl": f'class "fast" {{\nplugin_id = "nfs"\n{line}\n}}'}

    await site.applied(files('mount_options { fs_type = "xfs", mount_flags = ["ro", "password=p"] }'))
    told = (await site.refused(files(left))).partition("; write: ")[2].rpartition(" [git")[0]
    keep, _, drop = told.partition(". To drop that on purpose, write ")
    assert "password" not in told
    assert (await site.apply(files(keep), "--dry-run")).code == 0
    for line in (drop, 'mount_options { fs_type = "xfs", mount_flags = [] }'):
        assert (await site.apply(files(line), "--dry-run")).code == 2


@pytest.mark.parametrize(
    ("name", "text", "told"),
    [
        ("x.hcl", 'name = "x"\ndescripton = "y"', "x.hcl:2:1: unexpected key descripton; did you mean description?"),
        ("x.hcl", 'name = "x"\nquota = "small"', "x.hcl:2]"),
        ("x.hcl", '\nnamespace "shop" {\n  policy = "wirte"\n}', 'x.hcl:3:3: "wirte" is no policy'),
        ("x.hcl", 'namespace "shop" {\n  polcy = "write"\n}', "x.hcl:2]"),
        ("x.hcl", "# volstore description: Shop\n" + rules("shop"), "x.hcl:1:1: write the description in quotes"),
        ("x.hcl", "# nothing\n", "x.hcl:1:1: there is no object in it"),
        ("x.hcl", '\ncolour = "red"', "x.hcl:2:1: the key colour doesn't tell"),
        ("x.hcl", 'plugin "x" { a = 1 }', "x.hcl:1:1: a plugin is an empty block"),
        ("x.json", json.dumps({"Name": "x", "Policies": ["nope"]}, indent=1), "x.json:4]"),
        ("x.json", json.dumps({"Name": "x", "Policies": 7}, indent=1), "x.json:3]"),
        ("x.json", json.dumps({"Name": 7, "Policies": []}, indent=1), "x.json:2:2: the role needs a text as its Name"),
        ("x.json", json.dumps(METHOD | {"Config": {"OIDCClientId2": "a"}}, indent=1), "x.json:7]"),
        ("x.json", json.dumps(METHOD | {"Config": 7}, indent=1), "x.json:6]"),
        ("x.json", json.dumps(RULE | {"BindTyp": "role"}, indent=1), "x.json:6:2: unexpected key BindTyp"),
        (
            "x.json",
            json.dumps({"ID": "x", "Namespace": "shop", "MountOptions": {"MountFlags": 7}}, indent=1),
            "x.json:5]",
        ),
    ],
)
async def test_bad_input_names_its_file_and_line(site, name, text, told):
    assert told in await site.refused(BASE | {name: text})


async def test_a_link_under_another_name_is_another_policy(site):
    check_out(BASE | {"a.hcl": '# volstore description: "Shop"  \n' + rules("shop")})
    Path("git/b.hcl").symlink_to("a.hcl")  # noqa: ASYNC240
    assert (await site("apply", "git")).code == 0
    assert {row.name: row.description for row in site.state.access.policies} == {"a": "Shop", "b": "Shop"}
    assert "looks like that of a policy" in (await site("volume", "apply", "git")).stderr
