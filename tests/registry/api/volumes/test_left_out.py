"""A change keeps the secrets and the mount options that it leaves out."""

import pytest

from tests.registry.http.conftest import volume
from volstore.registry.core.volumes.rows import MountOptions

SECRETS, OPTIONS = {"password": "one"}, {"FSType": "ext4", "MountFlags": ["noatime"]}
STORED = MountOptions("ext4", ("noatime",))


@pytest.fixture
async def site(api):
    await api.report_node()
    await api.register("a", "b", Secrets=SECRETS, MountOptions=OPTIONS)
    return api


def hidden(api, id="a"):
    row = api.registry.state.volume("default", id)
    return row.secrets, row.mount_options


@pytest.mark.parametrize(
    ("fields", "secrets", "options"),
    [
        ({}, SECRETS, STORED),
        ({"Secrets": None}, SECRETS, STORED),
        ({"Secrets": {}}, {}, STORED),
        ({"secrets": {}}, {}, STORED),
        ({"Secrets": {"key": "two"}}, {"key": "two"}, STORED),
        ({"MountOptions": None}, SECRETS, None),
        ({"MountOptions": {}}, SECRETS, None),
        ({"MountOptions": {"FSType": "", "MountFlags": None}}, SECRETS, None),
        ({"MountOptions": {"FSType": "xfs"}}, SECRETS, MountOptions("xfs")),
    ],
)
async def test_only_an_explicit_value_changes_what_reads_hide(site, fields, secrets, options):
    body = {"Volumes": [volume("a", Context={"tier": "gold"}, **fields)]}
    status, _, answer = await site.do("PUT", "/v1/volumes", json=body)
    assert status == 200, answer
    assert hidden(site) == (secrets, options)
    assert ("keeps its secrets" in answer["Warnings"]) == (secrets == SECRETS)
    assert ("mount options are removed" in answer["Warnings"]) == (options is None)


async def test_a_volume_that_is_read_and_written_back_loses_nothing(site):
    _, _, read = await site.get("/v1/volume/csi/a")
    path = f"/v1/volume/csi/a?cas={read['ModifyIndex']}"
    assert (await site.do("PUT", path, json=read | {"Context": {"tier": "gold"}}))[0] == 200
    assert hidden(site) == (SECRETS, STORED)


async def test_a_volume_in_use_can_be_changed_without_repeating_its_mount_options(site):
    await site.allocate("a1")
    assert (await site.claim("a", "a1"))[0] == 200
    await site.register("a", Context={"tier": "gold"})
    assert hidden(site) == (SECRETS, STORED)


async def test_keep_secrets_keeps_them_even_against_an_empty_object(site):
    body = {"Volumes": [volume("a", Secrets={})]}
    status, _, answer = await site.do("PUT", "/v1/volumes?keep_secrets=true&require_meta=true", json=body)
    assert (status, answer["Warnings"], hidden(site)) == (200, "", (SECRETS, STORED))


async def test_one_volume_of_a_batch_never_removes_the_secrets_of_another(site):
    status, _, answer = await site.do("PUT", "/v1/volumes", json={"Volumes": [volume("a", Secrets={}), volume("b")]})
    assert (status, hidden(site)) == (200, ({}, STORED)), answer
    assert (await site.do("PUT", "/v1/volumes", json={"Volumes": [volume("new", Secrets={}), volume("b")]}))[0] == 200
    assert hidden(site, "b") == (SECRETS, STORED)
