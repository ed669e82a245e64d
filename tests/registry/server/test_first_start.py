"""Settings that are checked when a node starts with an empty data directory, and may change later."""

from pathlib import Path
from random import Random

import pytest

from cluster.api import LogError
from cluster.disk import RealDisk
from cluster.storage import identity
from volstore.agent.config import AgentConfig, load
from volstore.registry.http.server.members import MembersClient
from volstore.registry.server.cluster_admin import cluster_to_serve


def configured(folder: Path, **flags: str | tuple[str, ...]) -> AgentConfig:
    servers = ("s1=10.0.0.1:4647", "s2=10.0.0.2:4647")
    return load({"name": "s1", "data_dir": str(folder), "servers": servers, **flags}, {}, hostname="s1")[0]


async def test_a_member_that_moves_may_keep_its_old_address_in_servers(tmp_path: Path) -> None:
    config = configured(tmp_path, raft_advertise="10.0.0.7:4647")
    with pytest.raises(
        LogError, match=r"is 10\.0\.0\.7:4647, and this server's address in servers is 10\.0\.0\.1:4647"
    ):
        await cluster_to_serve(config, MembersClient())
    disk = RealDisk(tmp_path)
    identity.claim(disk, "ours", "s1", Random(1))
    disk.close()
    assert await cluster_to_serve(config, MembersClient()) == "ours"
    assert await cluster_to_serve(configured(tmp_path, cluster_id="given"), MembersClient()) == "given"
