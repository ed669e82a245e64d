"""`operator compact --forget-past` leaves no earlier secret on a server's disk."""

import asyncio

import aiohttp

from tests.process.agents import add_plugin, agents, digests_agree, formed, get, volume
from volstore.cli import main


def has(node, text):
    return [path.name for path in (node.folder / node.name).rglob("*") if path.is_file() and text in path.read_bytes()]


async def test_a_replaced_secret_is_forgotten_and_a_member_that_was_away_catches_up(tmp_path, capsys):
    with agents(tmp_path, 3) as nodes:
        async with aiohttp.ClientSession() as session:

            async def register(secret):
                body = {"Volumes": [volume("v", Secrets={"key": secret})]}
                async with session.put(f"{lead.url}/v1/volume/csi/v", json=body) as answer:
                    assert answer.status == 200
                    return int(answer.headers["X-Nomad-Index"])

            for node in nodes:
                node.start()
            lead = await formed(session, nodes)
            follower, away = (node for node in nodes if node is not lead)
            await add_plugin(session, lead.url)
            before = await register("the-old-secret")
            away.kill()
            await register("the-new-secret")
            await digests_agree(session, [lead, follower])
            for node in (lead, follower):
                assert await asyncio.to_thread(main, ["operator", "compact", "-address", node.url]) == 0
                assert "its log begins at 1\n" in capsys.readouterr().out
                assert has(node, b"the-old-secret")
                assert await asyncio.to_thread(main, ["operator", "compact", "-forget-past", "-address", node.url]) == 0
                assert capsys.readouterr().err == ""
                assert has(node, b"the-old-secret") == []
                assert (await get(session, f"{node.url}/v1/operator/snapshot?as_of={before}"))[0] == 410
            follower.kill()
            for node in (follower, away):
                node.start()
            await formed(session, nodes)
            await digests_agree(session, nodes)
