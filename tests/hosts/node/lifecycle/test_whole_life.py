"""A volume's whole life with real processes and the directory plugin, while agent and plugin die in their calls."""

import os
import subprocess
import sys

import pytest

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import first_reason, fleet_of
from tests.hosts.csi.world import PLUGIN, needs_root, until
from volstore.client import Connection, SyncClient

pytestmark = needs_root
MIB = 1 << 20


class Owner:
    """Asks without waiting, and then waits for operations."""

    def __init__(self, fleet):
        self.client = SyncClient(Connection(fleet.servers[0].url), timeout=30)

    def begin(self, method, path, body=None, **parameters):
        return self.client.request(method, path, {"detach": "true", **parameters}, body)["Operations"][0]["ID"]

    def ended(self, id):
        def read():
            one = self.client.get(f"/v1/operation/{id}")
            return one["State"] not in ("queued", "assigned") and one

        one = until(read, f"{id} ends")
        assert one["State"] == "done", one
        return one

    def create(self, id, kind="file-system", **fields):
        capabilities = [{"AccessMode": "single-node-writer", "AttachmentMode": kind}]
        volume = {"ID": id, "Name": id, "PluginID": PLUGIN, "RequestedCapabilities": capabilities}
        return self.begin(
            "PUT", f"/v1/volume/csi/{id}/create", {"Volumes": [volume | {"RequestedCapacityMin": MIB, **fields}]}
        )

    def expand(self, id, size):
        return self.begin("PUT", f"/v1/volume/csi/{id}/expand", {"RequestedCapacityMin": size})

    def snapshot(self, id):
        return self.begin("PUT", "/v1/volumes/snapshot", {"Snapshots": [{"SourceVolumeID": id, "Name": f"of-{id}"}]})

    def delete(self, id):
        until(lambda: not self.client.get(f"/v1/volume/csi/{id}").get("Attachments"), "it has left its node")
        self.client.request("DELETE", f"/v1/volume/csi/{id}/delete", {"despite_snapshots": "true"}, None)
        return self.begin("DELETE", f"/v1/volume/csi/{id}/bin")

    def delete_snapshot(self, id):
        return self.begin("DELETE", "/v1/volumes/snapshot", plugin_id=PLUGIN, snapshot_id=id)


@pytest.fixture
def life(tmp_path):
    with fleet_of(tmp_path, whole_life=True) as fleet:
        host = fleet.host("a")
        host.start()
        yield fleet, host.ready(), Owner(fleet)


def test_copies_hold_the_right_bytes_and_nothing_is_left_whoever_dies_in_a_call(life):
    fleet, host, owner = life

    def despite_the_plugin(call, begin):
        fleet.faults(Fault(call=call, kind="dies_after"))
        id = begin()
        host.driver.wait()
        host.start_driver()
        return owner.ended(id)

    def despite_the_agent(call, begin):
        fleet.faults(Fault(call=call, kind="late", seconds=0.5))
        before, id = len(fleet.calls(call)), begin()
        until(lambda: len(fleet.calls(call)) > before, "the plugin has the call")
        host.kill_agent()
        host.start_agent()
        return owner.ended(id)

    old, new = os.urandom(1000), os.urandom(1000)
    made = despite_the_plugin("CreateVolume", lambda: owner.create("db1"))
    (host.mount() / "data").write_bytes(old)
    snapshot = despite_the_agent("CreateSnapshot", lambda: owner.snapshot("db1"))["SnapshotID"]
    (host.user / "db1" / "data").write_bytes(new)
    despite_the_plugin("CreateVolume", lambda: owner.create("restored", SnapshotID=snapshot))
    despite_the_agent("CreateVolume", lambda: owner.create("clone", CloneID=made["ExternalID"]))
    host.ready()
    assert [(host.mount(volume=name) / "data").read_bytes() for name in ("restored", "clone")] == [old, new]
    for name in ("db1", "restored", "clone"):
        host.unmount(volume=name)
    despite_the_plugin("DeleteVolume", lambda: owner.delete("db1"))
    for id in (owner.delete("restored"), owner.delete("clone"), owner.delete_snapshot(snapshot)):
        owner.ended(id)
    until(lambda: not list(fleet.driver_settings.volumes.iterdir()), "the plugin has nothing left")


def test_a_device_grows_while_it_is_mounted_and_at_its_next_mount(life):
    fleet, host, owner = life

    def size():
        with (host.user / "db1").open("rb") as device:
            return device.seek(0, os.SEEK_END)

    def disk():
        return owner.client.get("/v1/volume/csi/db1/disk")

    owner.ended(owner.create("db1", "block-device"))
    host.mount()
    fleet.faults(Fault(call="NodeExpandVolume", kind="fails"))
    owner.ended(owner.expand("db1", 2 * MIB))
    until(lambda: size() == 2 * MIB and not disk()["ExpandTo"], host.text)
    fleet.faults(Fault(call="NodeExpandVolume", kind="fails", code="FAILED_PRECONDITION", text="not while in use"))
    for _ in range(2):  # a repetition finds the disk grown, and still says what is missing
        command = [sys.executable, "-m", "volstore", "volume", "expand", "db1", "--size", "3MiB"]
        ended = subprocess.run(
            [*command, "--address", fleet.servers[0].url], capture_output=True, text=True, timeout=100, check=False
        )
        assert (ended.returncode, "not while in use" in ended.stderr) == (1, True), ended
    assert "not while in use" in disk()["ExpandError"]
    host.unmount()
    fleet.faults(Fault(call="NodeExpandVolume", kind="late", seconds=0.5))
    host.mount()
    assert size() == 3 * MIB
    until(lambda: not disk()["ExpandTo"], host.text)
    asked = [call["request"]["capacity_range"]["required_bytes"] for call in fleet.calls("NodeExpandVolume")]
    assert (size(), asked) == (3 * MIB, [2 * MIB, 2 * MIB, 3 * MIB, 3 * MIB])
    host.unmount()


def started(fleet, *words):
    command = [sys.executable, "-m", "volstore", "volume", *words, "--address", fleet.servers[0].url]
    return subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.STDOUT, text=True)


def ending(command):
    said = command.communicate(timeout=100)[0]
    return command.returncode, said


def test_commands_wait_for_a_plugin_that_restarts_and_for_an_unmount_and_tell_of_a_failed_growth(life, tmp_path):
    fleet, host, owner = life
    owner.ended(owner.create("db1", "block-device"))
    host.mount()
    fleet.faults(Fault(call="NodeExpandVolume", kind="hang"))
    with started(fleet, "expand", "db1", "--size", "2MiB") as growing:
        until(lambda: fleet.calls("NodeExpandVolume"), "the node grows it")
        host.kill_driver()
        until(lambda: not owner.client.get(f"/v1/plugin/csi/{PLUGIN}")["NodesHealthy"], "the plugin is away")
        host.start_driver()
        assert ending(growing)[0] == 0

    fleet.faults(Fault(call="NodeExpandVolume", kind="fails", code="FAILED_PRECONDITION", text="not while in use"))
    (tmp_path / "db1.hcl").write_text(
        f'id = "db1"\nname = "db1"\ntype = "csi"\nplugin_id = "{PLUGIN}"\ncapacity_min = "3MiB"\n'
        'capability {\n access_mode = "single-node-writer"\n attachment_mode = "block-device"\n}\n'
    )
    for _ in range(2):
        code, said = ending(started(fleet, "create", str(tmp_path / "db1.hcl")))
        assert (code, "not while in use" in said) == (1, True), said

    code, said = ending(started(fleet, "delete", "db1"))
    assert (code, "Waiting" in said) == (1, False), said
    with (host.user / "db1").open("rb"):  # This holds the unmount up.
        assert "busy" in first_reason(host.popen("unmount", "db1"))
        deleting = started(fleet, "delete", "db1")
        assert "Waiting until the volume has left" in deleting.stdout.readline()
    code, said = ending(deleting)
    assert code == 0, said
