"""Host volumes on the command line, against volstore's own server."""

import json
from typing import Any

import pytest
from msgspec.structs import replace

from tests.cli.conftest import Cli, write
from tests.cli.own_server import registry
from tests.registry.core.machine import allocation, node, put_node, put_volumes, volume
from tests.registry.http.registry import InProcessRegistry
from volstore.formats.hcl import host_volume_file
from volstore.formats.hcl.volume_file import VolumeFileError
from volstore.registry.core.claims.allocation_commands import PutAllocations
from volstore.registry.core.nodes.commands import ReportNode
from volstore.registry.core.nodes.rows import SeenVolume, reported

__all__ = ["registry"]

FILE = """
type      = "host"
name      = "data"
plugin_id = "mkdir"
capacity_min = "1GiB"
capability { access_mode = "single-node-writer" attachment_mode = "file-system" }
constraint { attribute = "${attr.os.name}" regexp = "^deb" }
constraint {
  attribute = "${meta.rack}"
  operator  = "is_not_set"
}
parameters { mode = "0700" }
"""


def report(registry: InProcessRegistry, **seen: SeenVolume) -> None:
    attributes = {"plugins.host_volume.mkdir.version": "1", "os.name": "debian"}
    row = replace(reported(node("host-node", node_plugins={})), attributes=attributes, host_volumes=seen)
    assert registry.apply(ReportNode(row)).status == 200


async def test_a_host_volume_goes_through_its_life(registry: InProcessRegistry, cli: Cli) -> None:
    report(registry)
    write("data.hcl", FILE)
    made = await cli("volume", "create", "-detach", "data.hcl")
    assert (made.code, made.stderr) == (0, "")
    assert made.stdout.startswith("Created host volume data with ID ")
    id = made.stdout.split()[6]
    report(registry, data=SeenVolume(path="/srv/data", id=id))
    listed = await cli("volume", "status", "-type=host")
    assert listed.stdout.splitlines()[2].split()[:2] == [id[:8], "data"]
    shown = json.loads((await cli("volume", "status", "-type=host", "-json", "data")).stdout)
    assert (shown["State"], shown["RequestedCapacityMinBytes"]) == ("ready", 2**30)

    job: dict[str, Any] = {
        "TaskGroups": [{"Name": "g", "Volumes": {"v": {"Type": "host", "Source": "data", "Sticky": True}}}]
    }
    stub = {"HostVolumeIDs": [id], "TaskGroup": "g", "Job": job}
    registry.apply(PutAllocations((allocation("a1", node_id="host-node", stub=stub),)))
    refused = await cli("volume", "delete", "-type", "host", id[:8])
    assert (refused.code, "in use by allocations: [a1]" in refused.stderr) == (1, True)
    claims = (await cli("volume", "claim", "list", "-verbose")).stdout.splitlines()
    assert claims[1].split()[1:] == ["default", "web", id, "data"]
    assert (await cli("volume", "claim", "delete", claims[1][:8])).code == 0
    assert (await cli("volume", "claim", "list")).stderr == "No task group host volume claims found\n"

    registry.apply(PutAllocations((allocation("a1", node_id="host-node", client_status="complete"),)))
    gone = await cli("volume", "delete", "-type", "host", id[:8])
    assert (gone.code, gone.stdout) == (0, f'Successfully deleted volume "{id}"!\n')


async def test_delete_asks_for_the_type_if_an_id_may_mean_both(registry: InProcessRegistry, cli: Cli) -> None:
    report(registry)
    write("data.hcl", FILE)
    prefix = (await cli("volume", "create", "-detach", "data.hcl")).stdout.split()[6][:3]
    registry.apply(put_node(node()))
    registry.apply(put_volumes("default", (volume(prefix),)))
    refused = await cli("volume", "delete", prefix)
    assert (refused.code, "give --type" in refused.stderr) == (2, True)
    assert "volume not found: x" in (await cli("volume", "delete", "x")).stderr


@pytest.mark.parametrize("flags", [[], ["-json"]])
async def test_the_example_can_be_created(flags: list[str], registry: InProcessRegistry, cli: Cli) -> None:
    row = reported(node("host-node", node_plugins={}))
    attributes = {"plugins.host_volume.mkdir.version": "1", "kernel.name": "linux"}
    registry.apply(ReportNode(replace(row, attributes=attributes)))
    assert (await cli("volume", "init", "-type=host", *flags)).code == 0
    made = await cli("volume", "create", "-detach", "-verbose", f"volume.host.{'json' if flags else 'hcl'}")
    assert (made.code, made.stderr, "= pending" in made.stdout) == (0, "", True)


async def test_a_volume_that_is_there_is_registered(registry: InProcessRegistry, cli: Cli) -> None:
    report(registry)
    write("there.hcl", 'type = "host"\nname = "there"\nnode_id = "host-node"\nhost_path = "/srv/there"\n')
    registered = await cli("volume", "register", "there.hcl")
    assert registered.stdout.startswith("Registered host volume there with ID "), registered.stderr
    id = registered.stdout.split()[6]
    again = await cli("volume", "register", "-policy-override", f"-id={id}", "there.hcl")
    assert again.stdout == registered.stdout, again.stderr
    assert (await cli("volume", "register", f"-id={id[:8]}", "there.hcl")).stdout == registered.stdout
    write("csi.hcl", 'type = "csi"\nid = "x"\n')
    refused = await cli("volume", "create", "csi.hcl")
    assert (refused.code, "missing plugin id" in refused.stderr) == (1, True)
    for wrong in (("register", "-id=x", "csi.hcl"), ("status", "-type=csi", "-node-pool=default")):
        refused = await cli("volume", *wrong)
        assert (refused.code, "is for host volumes" in refused.stderr) == (2, True)


def test_a_file_says_what_the_api_takes() -> None:
    assert host_volume_file.parse(FILE, "f") == {
        "Name": "data",
        "PluginID": "mkdir",
        "RequestedCapacityMinBytes": 2**30,
        "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
        "Constraints": [
            {"LTarget": "${attr.os.name}", "Operand": "regexp", "RTarget": "^deb"},
            {"LTarget": "${meta.rack}", "Operand": "is_not_set", "RTarget": ""},
        ],
        "Parameters": {"mode": "0700"},
    }
    assert host_volume_file.parse('{"type": "host", "name": "a"}', "f") == {"Name": "a"}
    assert host_volume_file.parse('type = "csi"', "f") is None
    with pytest.raises(VolumeFileError, match="f:1:15: unexpected key colour"):
        host_volume_file.parse('type = "host" colour = 1', "f")
