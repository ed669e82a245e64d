"""The pages of all backups add up to the whole list, although a page looks at only a few repositories."""

import random
from urllib.parse import quote

import pytest
from msgspec.structs import replace

from tests.registry.core.machine import put_volumes
from tests.registry.http.conftest import serve
from volstore.registry.core.namespaces.commands import PutNamespace
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volume_backups.rows import Saved, Target
from volstore.registry.core.volume_backups.settings import NIGHTLY
from volstore.registry.core.volumes.rows import Volume

MODES = {"access_mode": "single-node-writer", "attachment_mode": "file-system"}
LIST = "/v1/volumes/backups"


def name(chance):
    return "v" + "".join(chance.choices("ab0-", k=chance.randint(0, 4)))


def backup(chance, volume_id):
    fields = {"volume_class": "", "capacity": 1, "backup_pause": "", "size": 1, "files": 1, "consistent": True}
    return Saved(id=chance.randbytes(32).hex(), time=chance.randint(1, 150), volume=volume_id, listed_at=0, **fields)


@pytest.fixture
async def api():
    """Some volumes have no backups, some had other IDs, and some are gone. Some repositories aren't shown."""
    chance = random.Random(1)
    async for api in serve():
        await api.report_node()
        for namespace in ("default", "default-2"):
            api.registry.apply(PutNamespace(namespace))
            ids = sorted({name(chance) for _ in range(110)})
            rows = (Volume(id=id, external_id=f"{namespace}/{id}", plugin_id="plugin-id1", **MODES) for id in ids)
            assert api.registry.apply(put_volumes(namespace, tuple(rows))).status == 200
            state = api.registry.state
            target = Target(namespace=namespace, address="/backups", secrets={}, schedule=NIGHTLY, at=0, edition=1)
            state.volume_backups.targets.put(target)
            for id in chance.sample(ids, len(ids) * 4 // 5):
                names = chance.choices((id, name(chance)), (4, 1), k=chance.randint(0, 3))
                row = catalogue.new_repository(state, state.volume(namespace, id))
                row = replace(row, backups=tuple(backup(chance, one) for one in names))
                catalogue.store(state, replace(row, **chance.choice([{}] * 6 + [{"disk": None}, {"edition": 0}])))
        yield api


@pytest.mark.parametrize("namespace", ["default", "*"])
@pytest.mark.parametrize("order", ["", "&reverse=true", "&sort=time", "&sort=time&reverse=true"])
async def test_the_pages_add_up_to_the_whole_list(api, namespace, order):
    path = f"{LIST}?namespace={namespace}{order}"
    whole, found, token = (await api.get(path))[2], [], ""
    while token or not found:
        _, headers, page = await api.get(f"{path}&per_page=4&next_token={quote(token)}")
        found, token = found + page, headers.get("X-Nomad-NextToken", "")
    assert len(whole) > 50
    assert found == whole


@pytest.mark.parametrize("order", ["", "&sort=time&reverse=true"])
async def test_a_page_finds_the_volumes_of_few_repositories(api, order, monkeypatch):
    asked, volume_of = [], catalogue.volume_of
    monkeypatch.setattr(catalogue, "volume_of", lambda state, row: asked.append(row) or volume_of(state, row))
    assert len((await api.get(f"{LIST}?namespace=*&per_page=4{order}"))[2]) == 4
    assert len(asked) < len(api.registry.state.volume_backups.repositories.rows) / 4
