"""A volume file that is used again keeps what it leaves out."""

from dataclasses import replace

import pytest

from tests.cli.volumes.helpers import block
from tests.registry.api.lifecycle.agent import Agent
from tests.registry.http.conftest import SETTINGS, quiet_log, serve
from tests.registry.http.guarded import MANAGEMENT

__all__ = ["quiet_log"]
SECRETS, FLAGS = 'secrets { key = "hush" }', 'mount_options { mount_flags = ["noatime"] }'


def file(*lines):
    return block("db", 'name = "db"', *lines, plugin="p").encode()


@pytest.mark.parametrize("verb", ["create", "register"])
async def test_only_empty_blocks_remove_secrets_and_mount_options(cli, cluster, verb):
    assert "Warning" not in (await cli("volume", "create", "-", stdin=file(SECRETS, FLAGS))).stderr
    for lines, stay in (([], True), (["keep_secrets = true"], True), (["secrets {}", "mount_options {}"], False)):
        assert (await cli("volume", verb, "-", stdin=file(*lines))).code == 0
        row = cluster.api.registry.state.volume("default", "db")
        assert (bool(row.secrets), bool(row.mount_options)) == (stay, stay)


async def test_with_strict_register_a_create_can_be_repeated_but_removes_no_secrets(cli, monkeypatch):
    async for api in serve(replace(SETTINGS, strict_register=True, acl_enabled=True)):
        monkeypatch.setenv("VOLSTORE_ADDR", api.url)
        monkeypatch.setenv("VOLSTORE_TOKEN", MANAGEMENT)
        async with Agent(api).running() as agent:
            await agent.runs("p")
            results = [
                await cli("volume", "create", "-", stdin=file(*lines))
                for lines in ([SECRETS], [SECRETS], [], ["keep_secrets = true"], [SECRETS, FLAGS])
            ]
        assert [result.code for result in results] == [0] * 5
        assert ["strict_register" in result.stderr for result in results] == [False, False, False, False, True]
        assert api.registry.state.volume("default", "db").secrets == {"key": "hush"}
