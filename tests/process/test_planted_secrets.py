"""Secrets that are planted in a real node by random use are in no answer, and nowhere on its machine."""

import json
import random
from pathlib import Path
from typing import Any

import aiohttp

from tests.process.agents import PLUGIN, add_plugin, agents, leader, volume
from tests.process.helpers import bootstrapped
from volstore.registry.server.config.keys import create_keys

MARK = "planted-"
STEPS = 300


def register(draw: random.Random, secret: str) -> str:
    """A body with a secret in it: mostly a good one, otherwise wrong in some place."""
    wrong: Any = draw.choice(
        (
            {"Secrets": {"key": secret}},
            {"Secrets": {"key": secret}, "MountOptions": {"FSType": "ext4", "MountFlags": [f"password={secret}"]}},
            {"Secrets": {"key": secret}, "PluginID": "none"},
            {"Secrets": {"key": secret}, "AccessMode": "sometimes"},
            {"Secrets": {"key": [secret]}},
            {"Secrets": secret},
            {"Secrets": {"key": secret}, "MountOptions": {"MountFlags": secret}},
        )
    )
    text = json.dumps({"Volumes": [volume(f"v{draw.randrange(5)}", **wrong)]})
    return text if draw.random() < 0.8 else text[: text.index(secret) + len(secret) + draw.randrange(2)]


def files_with(folder: Path, secrets: tuple[str, ...]) -> list[Path]:
    files = [path for path in folder.rglob("*") if path.is_file()]
    assert {".snap", ".segment", ".jsonl", ".log"} <= {path.suffix for path in files}
    return [path for path in files if any(secret.encode() in path.read_bytes() for secret in secrets)]


async def test_random_use_leaves_no_secret_where_none_belongs(tmp_path: Path) -> None:
    draw, keys, audit = random.Random(1), tmp_path / "keys", tmp_path / "audit.jsonl"
    create_keys(keys)
    flags = ("--acl-enabled", "--log-level", "debug", "--audit-file", str(audit), "--snapshot-threshold", "50")
    with agents(tmp_path, 1, *flags, "--encryption-key-file", str(keys)) as (node,):
        node.start()
        answers: list[tuple[str, str]] = []
        async with aiohttp.ClientSession() as session:
            await leader(session, [node])
            manager = await bootstrapped(session, node.url)
            session.headers.update(manager.headers)
            await add_plugin(session, node.url)
            for number in range(STEPS):
                id, secret = f"v{draw.randrange(5)}", f"{MARK}{number}"
                method, path, options = draw.choice(
                    (
                        ("PUT", f"/v1/volume/csi/{id}", {"data": register(draw, secret)}),
                        ("PUT", "/v1/volumes", {"data": register(draw, secret)}),
                        ("DELETE", f"/v1/volume/csi/{id}", {}),
                        ("GET", f"/v1/volume/csi/{id}", {}),
                        ("GET", f"/v1/volume/csi/{id}/history", {}),
                        ("GET", "/v1/volumes?type=csi", {"headers": {"X-Nomad-Token": secret}}),
                        ("GET", f"/v1/plugin/csi/{PLUGIN}", {}),
                        ("PUT", "/v1/node/n2", {"json": {"Name": "n2", "SecretID": f"{secret}-of-a-node"}}),
                        ("PUT", "/v1/acl/token/onetime/exchange", {"json": {"OneTimeSecretID": secret}}),
                        ("GET", "/v1/metrics?format=prometheus", {}),
                        ("GET", "/v1/operator/health", {}),
                    )
                )
                async with session.request(method, node.url + path, **options) as response:
                    assert response.status < 500, await response.text()
                    text = f"{response.status} {response.headers} {await response.text()}"
                answers.append((f"{method} {path}", text))
        assert node.stop() == 0
    assert sum(text.startswith("200") for _, text in answers) > STEPS / 3
    hidden = (MARK, manager.headers["X-Nomad-Token"])
    assert [(where, text) for where, text in answers for secret in hidden if secret in text] == []
    assert files_with(tmp_path, hidden) == []
