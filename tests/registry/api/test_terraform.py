"""Terraform's provider, request by request (contract of today's Nomad, section 6): a volume's whole life, and that a
second plan finds nothing to change."""

from typing import Any

import pytest

from tests.registry.http.conftest import Api

RELEASED_WORDS = ("already exist", "requested capacity", "LimitBytes cannot be less than")
LAST_WORDS = (
    *RELEASED_WORDS,
    "cannot be updated",
    "not compatible with existing",
    "can not update mount options while volume is in use",
    "validation:",
    "missing volume definition",
    "plugin has no controller",
    "does not support creating volumes",
)
"""An error with one of these ends an apply; any other is tried again for nine minutes. Up to its version 2.6.1, the
provider knows only RELEASED_WORDS."""
EITHER_PROVIDER = pytest.mark.parametrize("is_later", [False, True], ids=["2.6.1", "later"])

CONFIG: dict[str, Any] = {
    "volume_id": "db",
    "namespace": "default",
    "name": "database",
    "external_id": "vol-1",
    "plugin_id": "plugin-id1",
    "capability": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
    "topology_request": {"Required": [{"Segments": {"rack": "R1"}}], "Preferred": None},
    "context": {"endpoint": "x"},
    "capacity_min": 10_000_000_000,
    "capacity_max": 20_000_000_000,
    "secrets": {"password": "one"},
    "parameters": {"type": "gp3"},
    "mount_options": {"FSType": "ext4", "MountFlags": ["noatime"]},
}
NEVER_READ_BACK = ("secrets", "parameters", "mount_options")


class Provider:
    """`nomad_csi_volume_registration`."""

    def __init__(self, api: Api, is_later: bool) -> None:
        self._api, self._is_later = api, is_later
        self.state: dict[str, Any] = {}

    async def apply(self, config: dict[str, Any]) -> str:
        """ "", or the error that ends it."""
        first = config["capability"][0]
        volume = {
            "ID": config["volume_id"],
            "Name": config["name"],
            "ExternalID": config["external_id"],
            "Namespace": "",
            "PluginID": config["plugin_id"],
            "AccessMode": first["AccessMode"],
            "AttachmentMode": first["AttachmentMode"],
            "RequestedCapabilities": config["capability"],
            "RequestedTopologies": config["topology_request"],
            "RequestedCapacityMin": config["capacity_min"],
            "RequestedCapacityMax": config["capacity_max"],
            "MountOptions": config["mount_options"] or ({"FSType": "", "MountFlags": None} if self._is_later else None),
            "Secrets": config["secrets"] if self._is_later else config["secrets"] or {},
            "Parameters": config["parameters"],
            "Context": config["context"],
            "Topologies": None,
            "Capacity": 0,
            "ResourceExhausted": "0001-01-01T00:00:00Z",
        }
        path = f"/v1/volume/csi/{config['volume_id']}?namespace={config['namespace']}"
        status, _, answer = await self._api.do("PUT", path, json={"Volumes": [volume]})
        if status != 200:
            words = LAST_WORDS if self._is_later or status == 400 else RELEASED_WORDS
            assert any(word in answer for word in words), f"tried for nine minutes: {answer}"
            return str(answer)
        assert await self.refresh(config)
        return ""

    async def refresh(self, config: dict[str, Any]) -> bool:
        """Whether the volume is there."""
        path = f"/v1/volume/csi/{config['volume_id']}?namespace={config['namespace']}"
        status, _, row = await self._api.get(path)
        if status == 404:
            self.state = {}
            return False
        self.state = {
            "volume_id": row["ID"],
            "namespace": row["Namespace"],
            "name": row["Name"],
            "external_id": row["ExternalID"],
            "plugin_id": row["PluginID"],
            "capability": row["RequestedCapabilities"],
            "topology_request": row["RequestedTopologies"],
            "context": row["Context"],
            "capacity_min": row["RequestedCapacityMin"],
            "capacity_max": row["RequestedCapacityMax"],
        }
        return True

    async def plan(self, config: dict[str, Any]) -> list[str]:
        """What would change."""
        await self.refresh(config)
        wanted = {name: value for name, value in config.items() if name not in NEVER_READ_BACK}
        return [name for name, value in wanted.items() if self.state.get(name) != value]

    async def destroy(self, config: dict[str, Any]) -> tuple[int, Any]:
        path = f"/v1/volume/csi/{config['volume_id']}?force=true&namespace={config['namespace']}"
        status, _, answer = await self._api.do("DELETE", path)
        return status, answer


@EITHER_PROVIDER
async def test_a_volume_is_made_changed_in_use_and_destroyed_and_a_second_plan_is_empty(
    api: Api, is_later: bool
) -> None:
    await api.report_node()
    provider = Provider(api, is_later)
    assert await provider.apply(CONFIG) == ""
    assert await provider.plan(CONFIG) == []
    assert await provider.apply(CONFIG) == ""  # the same again

    await api.allocate("a1")
    assert (await api.claim("db", "a1", "write"))[0] == 200
    assert await provider.plan(CONFIG) == []
    more = [*CONFIG["capability"], {"AccessMode": "single-node-reader-only", "AttachmentMode": "file-system"}]
    changed = {**CONFIG, "secrets": {"password": "two"}, "context": {"endpoint": "y"}, "capability": more}
    assert await provider.plan(changed) == ["capability", "context"]
    assert await provider.apply(changed) == ""
    assert await provider.plan(changed) == []
    for change in (
        {"name": "other"},
        {"external_id": "vol-2"},
        {"parameters": {"type": "io2"}},
        {"mount_options": None},
        {"capability": more[1:]},
        {"topology_request": None},
        {"capacity_max": 5},
    ):
        assert await provider.apply({**changed, **change}) != "", change
    assert await provider.plan(changed) == []

    assert (await provider.destroy(changed))[0] == 409  # and again, until its claim is released
    assert (await api.claim("db", "a1", "release"))[0] == 200
    assert await provider.destroy(changed) == (200, "")
    assert not await provider.refresh(changed)


@EITHER_PROVIDER
async def test_removing_a_block_has_the_effect_that_the_manual_names(api: Api, is_later: bool) -> None:
    await api.report_node()
    provider = Provider(api, is_later)
    assert await provider.apply(CONFIG) == ""
    assert await provider.apply({**CONFIG, "mount_options": None, "secrets": None}) == ""
    row = api.registry.state.volume("default", "db")
    assert (row.secrets, row.mount_options) == (CONFIG["secrets"] if is_later else {}, None)
    assert await provider.apply({**CONFIG, "secrets": {}}) == ""
    assert api.registry.state.volume("default", "db").secrets == {}


@EITHER_PROVIDER
async def test_a_volume_without_topologies_and_options_has_no_drift_either(api: Api, is_later: bool) -> None:
    await api.report_node()
    plain = {**CONFIG, "topology_request": None, "context": {}, "mount_options": None, "secrets": None}
    provider = Provider(api, is_later)
    assert await provider.apply(plain) == ""
    assert await provider.plan(plain) == []


async def test_data_sources_filter_and_wait_as_the_provider_asks(api: Api) -> None:
    await api.report_node("node-1")
    await api.report_node("node-2", Healthy=False)
    _, _, nodes = await api.get("/v1/nodes?filter=ID+%3D%3D+%22node-2%22&os=true&resources=true&prefix=node")
    assert [one["ID"] for one in nodes] == ["node-2"]
    _, _, plugin = await api.get("/v1/plugin/csi/plugin-id1")
    assert (plugin["NodesHealthy"], plugin["NodesExpected"]) == (1, 2)
    await api.allocate("a1", "a2")
    _, _, found = await api.get("/v1/allocations?filter=ID+%3D%3D+%22a2%22&prefix=a")
    assert [one["ID"] for one in found] == ["a2"]
