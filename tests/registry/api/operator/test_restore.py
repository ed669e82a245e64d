"""The preview and the restore through the API."""

from unittest.mock import ANY

import pytest

from tests.registry.api.operator.helpers import serving
from tests.registry.core.kept.conftest import Site
from volstore.registry.core.kept.commands import RestoreVolume
from volstore.registry.core.lifecycle.commands import DeleteVolume

SNAPSHOT = "/v1/operator/snapshot"


@pytest.fixture
async def node():
    async for one in serving():
        yield one


async def saved(node, site):
    node.registry.fsm.restore([site.backup()])
    async with node.session.get(node.url + SNAPSHOT) as answer:
        return await answer.read()


async def test_a_restore_swaps_no_disk_and_pauses_deletes(node):
    site = Site()
    site.made("OLD")
    older = await saved(node, site)
    site.done(DeleteVolume("default", "db"))
    disk = site.made("NEW").external_id
    site.done(RestoreVolume("default", "db", new_id="db-old"))
    await saved(node, site)

    _, preview = await node.do("PUT", f"{SNAPSHOT}/preview", data=older)
    assert (preview["Pauses"], preview["Removed"], len(preview["Unrestored"])) == (True, [], 2)
    assert (await node.do("PUT", SNAPSHOT, data=older))[0] == 200
    assert node.registry.state.volume("default", "db").external_id == disk
    deletes = {"Claims": "", "Count": 0, "Digest": ANY, "Listed": [], "Reason": "a backup was restored"}
    assert await node.do("GET", "/v1/operator/failover/deletes") == (200, deletes)
