"""A restore of the registry says whom it lets in."""

from dataclasses import replace
from hashlib import sha256

import pytest

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.conftest import SETTINGS, quiet_log, serve
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.core.acl.commands import BootstrapAcl
from volstore.registry.core.cluster_commands import AdvanceTime

__all__ = ["quiet_log"]


@pytest.fixture
async def registry(cli, monkeypatch):
    """The file empty.snap has its state from before the first token."""
    async for api in serve(SETTINGS, more=operator_routes(OneNode())):
        monkeypatch.setenv("VOLSTORE_ADDR", api.url)
        assert (await cli("operator", "backup", "save", "empty.snap")).code == 0
    async for api in serve(replace(SETTINGS, acl_enabled=True), more=operator_routes(OneNode())):
        api.registry.apply(AdvanceTime(0, 0, 10**18))
        api.registry.apply(BootstrapAcl("first", sha256(b"mine").digest()))
        monkeypatch.setenv("VOLSTORE_ADDR", api.url)
        monkeypatch.setenv("VOLSTORE_TOKEN", "mine")
        yield api.registry


@pytest.mark.parametrize("option", [(), ("--replace-tokens",)])
async def test_deleted_tokens_come_back_only_on_request_and_are_named(cli, registry, option):
    for name, ttl in (("ann", "1h"), ("expired", "5s")):
        made = await cli("acl", "token", "create", "--type=management", "--name", name, "--ttl", ttl)
        assert (made.code, made.stderr) == (0, "")
    await cli("operator", "backup", "save", "x.snap")
    registry.apply(AdvanceTime(registry.state.log_time, 60 * 10**9))
    (ann,) = (token for token in registry.state.access.tokens if token.name == "ann")
    assert (await cli("acl", "token", "delete", ann.accessor_id)).code == 0
    restored = await cli("operator", "backup", "restore", "--yes", *option, "x.snap")
    assert (restored.code, "deleted on purpose: ann.\n" in restored.stderr) == (0, bool(option))
    assert (registry.state.access.token(ann.accessor_id) is not None) == bool(option)
    assert "acl bootstrap" not in restored.stderr


async def test_an_open_bootstrap_is_announced_with_its_cure(cli, registry, monkeypatch):
    restored = await cli("operator", "backup", "restore", "--yes", "--replace-tokens", "empty.snap")
    assert (restored.code, "at once: volstore acl bootstrap" in restored.stderr) == (0, True)
    monkeypatch.delenv("VOLSTORE_TOKEN")
    assert (await cli("acl", "bootstrap")).code == 0
