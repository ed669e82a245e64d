"""A server with access control, and a repository in the folder `git`."""

import json
import shutil
from pathlib import Path

import pytest

from tests.registry.http.cluster_admin import OneNode
from tests.registry.http.registry import InProcessRegistry
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import api_server
from volstore.registry.http.server.settings import HttpSettings


class Site:
    """Runs commands against one server, with its management token unless another is given."""

    def __init__(self, registry, url, cli):
        self.registry, self._url, self._cli, self.token = registry, url, cli, ""

    @property
    def state(self):
        return self.registry.state

    async def __call__(self, *words, token=""):
        return await self._cli(*words, f"--address={self._url}", f"--token={token or self.token}")

    async def token_with(self, name, rules):
        Path("rules.hcl").write_text(rules)  # noqa: ASYNC240
        assert (await self("acl", "policy", "apply", name, "rules.hcl")).code == 0
        return json.loads((await self("acl", "token", "create", "--json", f"--policy={name}")).stdout)["SecretID"]

    async def apply(self, files, *words, token=""):
        """Apply these files as the whole truth, by default for the whole registry."""
        check_out(files)
        scope = () if any(word.startswith("--namespace") for word in words) else ("--namespace=*",)
        return await self("apply", "--prune", "--yes", *scope, *words, "git", token=token)

    async def applied(self, files, *words, token=""):
        result = await self.apply(files, *words, token=token)
        assert result.code == 0, result
        return result.stdout

    async def refused(self, files, *words, token=""):
        index = self.state.index
        result = await self.apply(files, *words, token=token)
        assert (result.code, self.state.index) == (1, index), result
        return result.stderr

    async def export(self, *words):
        shutil.rmtree("out", ignore_errors=True)
        result = await self("export", "-o", "out", *words)
        assert (result.code, result.stderr) == (0, ""), result
        return files_of("out")


def files_of(folder):
    return {str(file.relative_to(folder)): file.read_text() for file in Path(folder).rglob("*") if file.is_file()}


def check_out(files):
    shutil.rmtree("git", ignore_errors=True)
    for name, content in files.items():
        Path("git", name).parent.mkdir(parents=True, exist_ok=True)
        Path("git", name).write_text(content if isinstance(content, str) else json.dumps(content, indent=2))


@pytest.fixture
async def sites(registries, cli):
    servers = []

    async def start():
        registry = InProcessRegistry()
        settings = HttpSettings(deadline=5.0, acl_enabled=True)
        servers.append(api_server(registry, settings, more=operator_routes(OneNode())))
        site = Site(registry, f"http://{await servers[-1].start('127.0.0.1', 0)}", cli)
        site.token = json.loads((await site("acl", "bootstrap", "--json")).stdout)["SecretID"]
        return site

    yield start
    for server in servers:
        await server.stop()


@pytest.fixture
async def site(sites):
    return await sites()
