"""What holds for each plugin in the list: it has all its parts, it follows CSI, and its declarations are true.

`tests/hosts/plugins/FOLDER/served.py` gives this suite the plugin's calls, on storage that is made for the test.
"""

import shlex
import subprocess
import sys
from dataclasses import replace
from importlib import import_module
from pathlib import Path

import pytest

from tests.hosts.plugins.replicated.model import ADDRESS
from volstore import shipped
from volstore.cli.setup import node as setup_node
from volstore.hosts.csi import messages
from volstore.hosts.csi.serving import Refusal
from volstore.protocol import plugin_properties
from volstore.setup.machine import Machine
from volstore.setup.storage import storages_of
from volstore.shipped import plugins

MIB = 2**20
MOUNT = {"mount": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}


@pytest.fixture(params=plugins.PLUGINS)
def folder(request):
    return request.param


@pytest.fixture
def declared(folder):
    return import_module(f"volstore.hosts.plugins.{folder}")


@pytest.fixture
async def calls(folder, tmp_path, monkeypatch):
    async with import_module(f"tests.hosts.plugins.{folder}.served").served(tmp_path, monkeypatch) as answers:
        yield answers


async def create(calls, name="db", size=32 * MIB, **more):
    request = {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [MOUNT], **more}
    return (await calls["CreateVolume"](request))["volume"]


def test_the_list_names_every_folder():
    here = plugins.FOLDER
    assert sorted(plugins.PLUGINS) == sorted(file.parent.name for file in here.glob("*/__init__.py"))


def test_the_verbs_load_nothing_slow():
    """`volstore setup` and `volstore plugin` load all verbs, even to print their help."""
    code = "import sys, volstore.shipped.plugins as p; p.modules('verb'); print(*sys.modules)"
    loaded = subprocess.run([sys.executable, "-c", code], capture_output=True, text=True, check=True).stdout.split()
    assert not {"asyncio", "grpclib", "cryptography", "structlog"} & set(loaded)


def test_the_verb_is_named_after_the_folder(folder):
    assert plugins.modules("verb")[folder].verb.name == folder


def test_each_example_of_setup_runs_the_plugin_from_a_unit_of_its_folder(folder, declared, tmp_path):
    units = {unit.name: unit.read_text() for unit in Path(declared.__file__).parent.glob("units/*")}
    examples = plugins.modules("verb")[folder].SETUP.examples
    assert examples
    for example in examples:
        given = setup_node.make_context("node", shlex.split(example)[3:]).params
        (storage,), others = storages_of(Machine(tmp_path), given["plugins"], given)
        template, at, _ = storage.service.name.partition("@")
        unit = f"{template}{at}.service"
        assert (storage.provider, storage.service.arguments[:2], others) == (declared.NAME, ("plugin", folder), [])
        assert unit.startswith("volstore-"), "`volstore setup remove` finds units by this beginning"
        assert f"ExecStart={shipped.HOME}/bin/volstore plugin {folder} " in units[unit]
        assert [file.path.name for file in shipped.files()].count(unit) == 1
        assert unit in shipped.with_plugin_units("@PLUGIN_UNITS@").split()
        assert declared.PROPERTIES.default_size is not None or not storage.gets_class

        socket = Path(storage.socket)
        for path in (socket, *storage.files()):
            path.parent.mkdir(parents=True, exist_ok=True)
            path.touch()
        assert socket in plugins.modules("setup")[folder].left_behind(Machine(tmp_path))


async def test_the_plugin_tells_its_name_and_its_properties(calls, declared):
    info = await calls["GetPluginInfo"]({})
    assert info["name"] == declared.NAME
    told = plugin_properties.read(info["manifest"], plugin_properties.MANIFEST, "any name")
    of_host = {"replicates_on": ADDRESS, "storage": "vg"} if "ProvideCopy" in calls else {}
    assert told == replace(declared.PROPERTIES, **of_host)
    assert (await calls["Probe"]({}))["ready"] == {"value": True}
    assert calls.keys() <= messages.CALLS.keys()
    assert ("GetStorageReport" in calls) == declared.PROPERTIES.reports_storage


async def test_a_create_and_a_delete_can_be_repeated(calls):
    volume = await create(calls)
    assert await create(calls) == volume
    assert (await create(calls, "other"))["volume_id"] != volume["volume_id"]
    for _ in range(2):
        assert await calls["DeleteVolume"]({"volume_id": volume["volume_id"]}) == {}
    # Only the servers know which replicated volumes exist, so that plugin can refuse only an ID that it never gives.
    unknown = "never-given" if "ProvideCopy" in calls else volume["volume_id"]
    with pytest.raises(Refusal, match="NOT_FOUND"):
        await calls["ValidateVolumeCapabilities"]({"volume_id": unknown, "volume_capabilities": [MOUNT]})


@pytest.mark.parametrize("call", ["CreateVolume", "DeleteVolume", "NodePublishVolume", "NodeUnpublishVolume"])
async def test_an_empty_request_is_refused(calls, call):
    with pytest.raises(Refusal, match="INVALID_ARGUMENT"):
        await calls[call]({})


async def test_the_declared_properties_are_true(calls, declared):
    properties, volume = declared.PROPERTIES, await create(calls)
    of_volume = {"volume_id": volume["volume_id"]}
    if properties.host_key:
        assert [properties.host_key in place["segments"] for place in volume["accessible_topology"]] == [True]
    if properties.never_shrinks:
        grown = await calls["ControllerExpandVolume"](of_volume | {"capacity_range": {"required_bytes": MIB}})
        assert grown["capacity_bytes"] == volume["capacity_bytes"]
    if properties.keeps_snapshots:
        snapshot = (await calls["CreateSnapshot"]({"name": "s", "source_volume_id": volume["volume_id"]}))["snapshot"]
        await calls["DeleteVolume"](of_volume)
        source = {"snapshot": {"snapshot_id": snapshot["snapshot_id"]}}
        assert (await create(calls, "again", volume_content_source=source))["content_source"] == source
