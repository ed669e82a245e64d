"""Whatever a repository goes through, a plan says what the apply then does, and what a real register would answer."""

import asyncio
import json
import random
from pathlib import Path

import pytest

from tests.registry.core.machine import allocation
from volstore.client import HttpError, SyncClient
from volstore.client.connection import Connection
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.facts.values import facts_of

WRITER = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
READER = WRITER | {"AccessMode": "single-node-reader-only"}
ZONES = [[{"Segments": {"zone": zone}}] for zone in "ab"]
VALUES = {
    "Name": ["one", "two"],
    "ExternalID": ["disk-1", "disk-2"],
    "PluginID": ["plugin-id1", "misspelt"],
    "RequestedCapabilities": [[WRITER], [READER], [READER, WRITER], [WRITER | {"AccessMode": "odd"}]],
    "AccessMode": ["single-node-writer", "multi-node-multi-writer"],
    "Secrets": [{}, {"key": "1"}, {"key": "2"}],
    "MountOptions": [{}, {"FSType": "xfs"}, {"MountFlags": ["ro"]}, {"MountFlags": ["[REDACTED]"]}],
    "Context": [{}, {"a": "1"}, {"a": "1", "b": "2"}],
    "Parameters": [{}, {"a": "1"}, {"a": "2"}],
    "Meta": [{}, {"owner": "a"}, {"owner": "b", "cost": "1"}, {"": "no key"}],
    "Capacity": [10, 20],
    "RequestedCapacityMin": [5, 15],
    "RequestedCapacityMax": [8, 30],
    "Topologies": ZONES,
    "RequestedTopologies": [{"Required": zones} for zones in ZONES],
    "Protected": [True, False],
    "Failover": ["manual", "automatic"],
    "SnapshotSchedule": ["every 60m, kept for 24h", "hourly"],
    "Subdirectory": ["data", "files"],
}


def commit(rng, repository):
    changed = {key: dict(body) for key, body in repository.items()}
    for _ in range(rng.randint(1, 3)):
        key = rng.choices(("default", "prod", "missing"), (12, 12, 1))[0], rng.choice("abc")
        name = rng.choice(list(VALUES))
        if key not in changed:
            modes = rng.choice((WRITER, {"RequestedCapabilities": [WRITER]}))
            changed[key] = {"Namespace": key[0], "ID": key[1], "PluginID": "plugin-id1", **modes}
        if rng.random() < 0.1 and len(changed) > 1:
            del changed[key]
        elif rng.random() < 0.15:
            changed[key].pop(name, None)
        else:
            changed[key][name] = rng.choice(VALUES[name])
    return changed


def check_out(repository):
    Path("git").mkdir(exist_ok=True)
    Path("git/all.json").write_text(json.dumps(list(repository.values())))


def rows_of(registry):
    return {(row.namespace, row.id): row for row in registry.state.newest_volumes()}


def claim_one(rng, registry, repository):
    namespace, id = rng.choice(list(repository))
    user = allocation(f"in-{namespace}", namespace=namespace, node_id="d5000001-0000-4000-8000-000000000001")
    registry.apply(PutAllocationsAnywhere((user,)))
    registry.apply(ClaimVolume(namespace, id, user.id, WRITE))


@pytest.fixture
async def served(registries, cli, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    return registry, url


@pytest.mark.parametrize("seed", range(2))
async def test_a_clean_plan_is_applied_whole_and_the_next_plan_is_empty(served, cli, seed):
    (registry, _), rng, repository, codes = served, random.Random(seed), {}, set()
    command = ("volume", "apply", "--prune", "--namespace=*", "--json", "git")
    for step in range(40):
        proposed = commit(rng, repository)
        check_out(proposed)
        index, before = registry.state.index, rows_of(registry)
        planned = await cli(*command, "--dry-run")
        codes.add(planned.code)
        assert registry.state.index == index
        applied = await cli(*command, "--yes")
        if planned.code == 1:
            assert (applied.code, applied.stdout, registry.state.index) == (1, planned.stdout, index)
            continue
        assert applied.code == 0, applied
        after, repository = rows_of(registry), proposed
        announced = {
            (it["Namespace"], it["ID"]) for it in json.loads(planned.stdout)["Volumes"] if it["Action"] != "none"
        }
        assert {key for key in before | after if before.get(key) != after.get(key)} == announced
        assert after.keys() == repository.keys()
        for key, body in repository.items():
            for name in body.keys() & {"Name", "Secrets", "Context", "Parameters", "Meta"}:
                assert getattr(after[key], name.lower()) == body[name]
        again = await cli(*command, "--dry-run")
        assert again.code == 0, again.stdout + applied.stdout + str(proposed)
        if step % 10 == 9:
            claim_one(rng, registry, repository)
    assert codes >= {1, 2}


@pytest.mark.parametrize("seed", range(4))
async def test_a_dry_run_answers_as_the_register_then_does(served, seed):
    (registry, url), rng, repository = served, random.Random(seed), {}
    client, statuses = SyncClient(Connection(url)), set()

    def register(body):
        try:
            client.register(body)
        except HttpError as error:
            return error.status, error.text
        return 200, ""

    def stored(key):
        row = registry.state.volume(*key)
        return row and (row.name, row.secrets, row.mount_options, row.context, row.meta, facts_of(registry.state, row))

    for step in range(60):
        proposed = commit(rng, repository)
        for key, body in proposed.items():
            if body != repository.get(key):
                before, (planned,) = stored(key), await asyncio.to_thread(client.plan, body)
                assert await asyncio.to_thread(register, body) == (planned["Status"], planned["Error"])
                assert stored(key) == before or planned["Action"] != "none"
                statuses.add(planned["Status"])
                repository |= {} if planned["Error"] else {key: body}
        if step % 15 == 14:
            claim_one(rng, registry, repository)
    assert statuses == {200, 400, 409}
