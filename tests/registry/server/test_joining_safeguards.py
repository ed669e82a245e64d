"""A new server compares its safeguards with those of a member whose health takes a while."""

import asyncio
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer

from volstore.registry.http.server.members import MembersClient
from volstore.registry.server import cluster_admin


async def test_a_member_that_still_sorts_its_volumes_is_waited_for(monkeypatch):
    async def health(request):
        await asyncio.sleep(0.03)
        return web.json_response({})

    members = MembersClient(None)

    def ask(*arguments, seconds, connect_seconds=None, **options):
        """Any limit that is as short as that of other requests runs out."""
        return members.ask(*arguments, seconds=0.01 if seconds <= cluster_admin._LEARN_SECONDS else seconds, **options)

    monkeypatch.setattr(cluster_admin, "why_not_join", lambda *_: "it lacks safeguards")
    app = web.Application()
    app.router.add_get("/v1/operator/health", health)
    async with TestServer(app) as server:
        config = SimpleNamespace(join=[f"127.0.0.1:{server.port}"])
        try:
            with pytest.raises(cluster_admin.LogError, match="it lacks safeguards"):
                await cluster_admin.check_safeguards(config, SimpleNamespace(ask=ask))
        finally:
            await members.close()
