"""A removed volume comes back alone, from a real server's log."""

import asyncio
from pathlib import Path

import aiohttp

from tests.process.agents import add_plugin, agents, leader, volume
from tests.process.helpers import backup, cli

SECRET = {"Secrets": {"password": "s3cret"}, "MountOptions": {"FSType": "xfs", "MountFlags": ["user=me"]}}
CAPABILITIES = [
    {"AccessMode": mode, "AttachmentMode": "file-system"} for mode in ("single-node-writer", "single-node-reader-only")
]
MOVING = ("CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime")


class Api:
    def __init__(self, session: aiohttp.ClientSession, url: str) -> None:
        self.session, self.url = session, url

    async def ask(self, method: str, path: str, body=None, token: str = ""):
        headers = {"X-Nomad-Token": token} if token else {}
        async with self.session.request(method, f"{self.url}/v1/{path}", json=body, headers=headers) as answer:
            is_json = answer.content_type == "application/json"
            return answer.status, await (answer.json() if is_json else answer.text())

    async def done(self, method: str, path: str, body=None):
        status, answer = await self.ask(method, path, body)
        assert status == 200, answer
        return answer

    async def register(self, id: str, namespace: str = "default", **fields) -> None:
        await self.done("PUT", f"volume/csi/{id}?namespace={namespace}", {"Volumes": [volume(id, **fields)]})

    async def read(self, id: str):
        return {
            name: value for name, value in (await self.done("GET", f"volume/csi/{id}")).items() if name not in MOVING
        }

    async def token(self, name: str, *capabilities: str) -> str:
        listed = ", ".join(f'"{one}"' for one in capabilities)
        rules = f'namespace "*" {{ capabilities = [{listed}] }}\nplugin {{ policy = "read" }}'
        await self.done("PUT", f"acl/policy/{name}", {"Name": name, "Rules": rules})
        return (await self.done("PUT", "acl/token", {"Type": "client", "Policies": [name]}))["SecretID"]


async def test_one_volume_comes_back_whole_and_nothing_else_changes(tmp_path: Path) -> None:
    with agents(tmp_path, 1) as (node,):
        node.start()
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
            await add_plugin(session, node.url)
            api, address = Api(session, node.url), f"-address={node.url}"
            await api.register("db", Context={"k": "v"}, Parameters={"p": "1"}, Meta={"owner": "o"}, **SECRET)
            await api.register("two", AccessMode="", AttachmentMode="", RequestedCapabilities=CAPABILITIES)
            facts = {"Failover": "manual", "SnapshotSchedule": "off", "Protected": False}
            await api.done("PUT", "volume/csi/db/facts", facts)
            before = {id: await api.read(id) for id in ("db", "two")}
            await cli("operator", "snapshot", "save", address, str(tmp_path / "b.snap"))
            for id in before:
                await api.done("DELETE", f"volume/csi/{id}")
            await api.register("later")

            assert 'Restored volume "db"' in await cli("volume", "restore", address, "db")
            racing = await asyncio.gather(*(api.ask("PUT", "volume/csi/two/restore") for _ in range(2)))
            assert sorted(status for status, _ in racing) in ([200, 409], [200, 503])
            assert {id: await api.read(id) for id in before} == before
            assert (await api.done("GET", "volume/csi/db/facts"))["Facts"] == facts
            row = (await backup(session, node)).volume("default", "db")
            assert (row.secrets, row.mount_options.mount_flags) == ({"password": "s3cret"}, ("user=me",))
            assert (await api.ask("PUT", "volume/csi/later/restore"))[0] == 409
            assert (await api.ask("PUT", "volume/csi/never/restore"))[0] == 404

            # The cluster knows its backup though it has none of its volumes: the history stays.
            await api.register("lost", **SECRET)
            for id in before:
                await api.done("DELETE", f"volume/csi/{id}")
            assert "* volume default/lost" in await cli(
                "operator", "snapshot", "restore", "--yes", address, str(tmp_path / "b.snap")
            )
            assert "deregistered" in await cli("volume", "history", address, "db")
            await api.done("PUT", "volume/csi/lost/restore")

            await api.done("DELETE", "volume/csi/db")
            await api.done("PUT", "volume/csi/db/forget")
            await cli("operator", "compact", "-forget-past", address)
            status, text = await api.ask("PUT", "volume/csi/db/restore")
            assert status == 410, text


async def test_a_restore_needs_the_rights_to_register_and_to_use_the_secrets(tmp_path: Path) -> None:
    with agents(tmp_path, 1, "--acl-enabled") as (node,):
        node.start()
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
            api = Api(session, node.url)
            session.headers["X-Nomad-Token"] = (await api.done("PUT", "acl/bootstrap"))["SecretID"]
            await add_plugin(session, node.url)
            reader = await api.token("reader", "csi-read-volume", "csi-mount-volume")
            writer = await api.token("writer", "csi-write-volume")
            user = await api.token("user", "csi-write-volume", "csi-mount-volume")
            await api.done("PUT", "namespace/team", {"Name": "team"})
            for id, namespace, fields in (("plain", "default", {}), ("db", "default", SECRET), ("old", "team", SECRET)):
                await api.register(id, namespace, **fields)
                await api.done("DELETE", f"volume/csi/{id}?namespace={namespace}")
            await api.done("DELETE", "namespace/team")
            await api.done("PUT", "namespace/team", {"Name": "team"})

            async def restore(id: str, token: str, namespace: str = "default") -> int:
                return (await api.ask("PUT", f"volume/csi/{id}/restore?namespace={namespace}", token=token))[0]

            assert [await restore("plain", token) for token in (reader, writer)] == [403, 200]
            assert [await restore("db", token) for token in (reader, writer, user)] == [403, 403, 200]
            assert [await restore("old", token, "team") for token in (user, "")] == [403, 200]


async def test_a_restore_gives_a_disk_no_second_id(tmp_path: Path) -> None:
    with agents(tmp_path, 1) as (node,):
        node.start()
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
            await add_plugin(session, node.url)
            api = Api(session, node.url)
            await api.register("r1", ExternalID="disk")
            await api.done("DELETE", "volume/csi/r1")
            await api.done("PUT", "volume/csi/r1/restore?new_id=r1-old")
            status, text = await api.ask("PUT", "volume/csi/r1/restore")
            assert (status, "registered as volume r1-old" in text) == (409, True)
            await api.done("DELETE", "volume/csi/r1-old")
            status, text = await api.ask("PUT", "volume/csi/r1/restore")
            assert (status, "volume restore --as=r1 --disk=disk -- r1-old" in text) == (409, True)
            await api.done("PUT", "volume/csi/r1-old/restore?new_id=r1&external_id=disk")
