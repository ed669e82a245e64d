"""The preview and the restore through the API, also while a server of release 0.3.0 is a member."""

import pytest

from tests.api.operator.helpers import serving
from tests.core.kept.conftest import Site
from volstore.core.kept.commands import RestoreVolume
from volstore.core.lifecycle.commands import DeleteVolume
from volstore.core.store.levels import KnownMember

SNAPSHOT = "/v1/operator/snapshot"


@pytest.fixture
async def node():
    async for one in serving():
        yield one


async def saved(node, site):
    node.registry.fsm.restore([site.backup()])
    async with node.session.get(node.url + SNAPSHOT) as answer:
        return await answer.read()


async def test_a_restore_that_would_swap_a_disk_waits_for_the_end_of_an_upgrade(node):
    site = Site(level=10)
    site.made("OLD")
    older = await saved(node, site)
    site.done(DeleteVolume("default", "db"))
    disk = site.made("NEW").external_id
    site.done(RestoreVolume("default", "db", new_id="db-old"))
    newer = await saved(node, site)

    node.registry.other_members = [KnownMember("s2", {"level": "10"})]
    for path in (f"{SNAPSHOT}/preview", SNAPSHOT):
        status, text = await node.do("PUT", path, data=older)
        assert (status, "would give volume default/db another disk: finish the upgrade" in text) == (409, True)
    assert (await node.do("PUT", f"{SNAPSHOT}/preview", data=newer))[1]["Pauses"] is False
    assert ((await node.do("PUT", SNAPSHOT, data=newer))[0], node.registry.state.level) == (200, 10)

    node.registry.other_members = []
    _, preview = await node.do("PUT", f"{SNAPSHOT}/preview", data=older)
    assert (preview["Pauses"], preview["Removed"], len(preview["Unrestored"])) == (True, [], 2)
    assert (await node.do("PUT", SNAPSHOT, data=older))[0] == 200
    assert node.registry.state.volume("default", "db").external_id == disk
    deletes = {"Count": 0, "Listed": [], "Reason": "a backup was restored"}
    assert await node.do("GET", "/v1/operator/failover/deletes") == (200, deletes)
