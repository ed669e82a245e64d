"""`volstore node pool` and `volstore namespace status`, against volstore's own server."""

import pytest
from msgspec.structs import replace

from tests.cli.conftest import Cli, read, write
from tests.cli.own_server import registry
from tests.registry.core.machine import node
from tests.registry.http.registry import InProcessRegistry
from volstore.formats.hcl import node_pool_file
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import reported

__all__ = ["registry"]

FILE = """
node_pool "fast" {
  description = "with local disks"
  meta { rack = "r1" }
  scheduler_config { scheduler_algorithm = "spread" }
}
"""


async def test_a_node_pool_goes_through_its_life(registry: InProcessRegistry, cli: Cli) -> None:
    write("fast.hcl", FILE)
    assert (await cli("node", "pool", "apply", "fast.hcl")).stdout == 'Successfully applied node pool "fast"!\n'
    listed = (await cli("node", "pool", "list")).stdout.splitlines()
    assert listed[0].split() == ["Name", "Description"]
    assert "fast     with local disks" in listed
    shown = await cli("node", "pool", "info", "fast")
    assert shown.stdout == "Name        = fast\nDescription = with local disks\n\nMetadata\nrack = r1\n"
    assert (await cli("node", "pool", "nodes", "fast")).stdout == "No nodes\n"
    assert registry.apply(ReportNode(replace(reported(node("n7", node_plugins={})), node_pool="fast"))).status == 200
    assert (await cli("node", "pool", "nodes", "fast")).stdout.splitlines()[1].split()[0] == "n7"
    refused = await cli("node", "pool", "delete", "fast")
    assert (refused.code, refused.stderr[:26]) == (1, "Error deleting node pool: ")
    assert (await cli("node", "pool", "info", "slow")).stderr == "Error querying node pool: node pool not found (404)\n"


@pytest.mark.parametrize("flags", [[], ["-json"], ["-short"]])
async def test_the_example_of_a_pool_can_be_applied(flags: list[str], registry: InProcessRegistry, cli: Cli) -> None:
    name = f"pool.nomad.{'json' if flags == ['-json'] else 'hcl'}"
    written = await cli("node", "pool", "init", *flags)
    assert (written.code, written.stdout) == (0, f"Example node pool specification written to {name}\n")
    assert ("#" in read(name)) is (not flags)
    assert (await cli("node", "pool", "apply", name)).code == 0
    assert (await cli("node", "pool", "init", *flags)).stderr == f'Node pool specification "{name}" already exists\n'


async def test_a_namespace_is_shown(registry: InProcessRegistry, cli: Cli) -> None:
    shown = await cli("namespace", "status", "default")
    assert shown.stdout.splitlines()[0] == "Name        = default"


@pytest.mark.parametrize(
    ("text", "pools"),
    [
        (
            'node_pool "a" {}\nnode_pool "b" { node_identity_ttl = "1h" }',
            [{"Name": "a"}, {"Name": "b", "NodeIdentityTTL": "1h"}],
        ),
        (
            '{"node_pool": {"a": {"description": "d", "scheduler_config": {"memory_oversubscription_enabled": true}}}}',
            [{"Name": "a", "Description": "d", "SchedulerConfiguration": {"MemoryOversubscriptionEnabled": True}}],
        ),
    ],
)
def test_a_file_has_one_pool_or_several(text: str, pools: list[dict[str, object]]) -> None:
    assert node_pool_file.parse(text, "x") == pools


@pytest.mark.parametrize(
    ("text", "why"),
    [
        ("", 'x: no node pool: write node_pool "NAME" { … }'),
        ('node_pol "a" {}', "x:1:1: unexpected key node_pol; did you mean node_pool?"),
        ('node_pool "a" { descripton = "d" }', "x:1:17: unexpected key descripton; did you mean description?"),
        ('node_pool = "a"', 'x:1:1: expected a block: node_pool "NAME" { … }'),
        ('node_pool "a" { meta = 3 }', "x:1:17: "),
        (
            'node_pool "a" { scheduler_config { memory_oversubscription_enabled = "yes" } }',
            'x:1:36: memory_oversubscription_enabled is true or false, not "yes"',
        ),
    ],
)
def test_a_file_that_is_none_is_refused_by_line(text: str, why: str) -> None:
    with pytest.raises(node_pool_file.PoolFileError) as refused:
        node_pool_file.parse(text, "x")
    assert str(refused.value).startswith(why)
