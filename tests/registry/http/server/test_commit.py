"""`commit` is the only way from an endpoint to the log, and trusts no refusal of an old state."""

import ast
from pathlib import Path

import pytest

from tests.registry.http.conftest import Api
from volstore.registry import api as endpoints

TEAM, VOLUME = "/v1/namespace/team", "/v1/volume/csi/v?namespace=team"


def test_no_endpoint_proposes_a_command_by_itself():
    files = list(Path(endpoints.__file__).parent.rglob("*.py"))
    proposing = [
        f"{file}:{node.lineno}"
        for file in files
        for node in ast.walk(ast.parse(file.read_text()))
        if isinstance(node, ast.Attribute) and node.attr == "submit"
    ]
    assert files
    assert not proposing


@pytest.fixture
async def team(api: Api):
    """A namespace with a volume, which forbids its removal."""
    await api.report_node()
    assert (await api.do("PUT", TEAM, json={}))[0] == 200
    await api.register("v", namespace="team")
    return api


def at_the_next_barrier(api, monkeypatch, writes):
    """As if `writes` were done through another server, and this one learned of them at its next barrier."""
    barrier = api.registry.barrier

    async def catching_up(**options):
        monkeypatch.setattr(api.registry, "barrier", barrier)
        await writes()
        return await barrier(**options)

    monkeypatch.setattr(api.registry, "barrier", catching_up)


async def test_a_certain_refusal_takes_one_barrier_and_no_entry(team, monkeypatch):
    monkeypatch.setattr(team.registry, "submit", None)
    barriers = team.registry.barriers
    status, _, text = await team.do("DELETE", TEAM)
    assert (status, "has volumes associated with it" in text) == (409, True)
    assert team.registry.barriers == barriers + 1


async def test_a_refusal_of_an_old_state_does_not_count(team, monkeypatch):
    at_the_next_barrier(team, monkeypatch, lambda: team.do("DELETE", VOLUME))
    assert (await team.do("DELETE", TEAM))[0] == 200
    assert team.registry.state.namespace("team") is None


async def test_a_repeated_request_is_not_refused_if_the_barrier_brings_the_first(team, monkeypatch):
    key = {"Idempotency-Key": "one"}

    async def writes():
        assert (await team.do("DELETE", VOLUME))[0] == 200
        assert (await team.do("DELETE", TEAM, headers=key))[0] == 200
        assert (await team.do("PUT", TEAM, json={}))[0] == 200
        await team.register("w", namespace="team")

    at_the_next_barrier(team, monkeypatch, writes)
    assert (await team.do("DELETE", TEAM, headers=key))[0] == 200
    assert team.registry.state.volume("team", "w") is not None
