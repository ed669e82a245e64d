"""The usage and condition of mounted volumes, from a real node agent to every server."""

import os
import time

from tests.hosts.csi.driver import Fault
from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.world import needs_root, until
from volstore.client import Connection, SyncClient
from volstore.hosts.node.lifecycle.usage import LOOK_SECONDS

pytestmark = needs_root
MIB = 1 << 20


def usage_at(server, name="db1"):
    return SyncClient(Connection(server.url)).get(f"/v1/volume/csi/{name}/usage")


def test_every_server_has_what_the_plugin_says_and_a_call_that_hangs_holds_up_nothing(tmp_path):
    with fleet_of(tmp_path, servers=3, whole_life=True) as fleet:
        host = fleet.host("a")
        host.start()
        host.ready()
        fleet.volume("hung")
        fleet.faults(Fault(call="NodeGetVolumeStats", kind="hang"))
        host.mount(volume="hung")
        until(lambda: fleet.calls("NodeGetVolumeStats"), "it is asked")
        (fleet.volume() / "data").write_bytes(os.urandom(2 * MIB))
        (fleet.driver_settings.volumes / ".note-db1.json").write_text(f'{{"capacity": {MIB}}}')
        host.mount()
        for server in fleet.servers:
            said = until(lambda server=server: (found := usage_at(server))["Usage"] and found["Abnormal"] and found, "")
            assert (said["Usage"]["TotalBytes"], said["Usage"]["NearlyFull"]) == (MIB, True)
            why = "it holds more than its capacity of 1.0 MiB"
            assert said["Abnormal"] == [{"NodeID": host.id, "Message": why}]
        total = fleet.ask("GET", "/v1/volumes/usage", namespace="*")
        assert (total["Measured"], total["NearlyFull"], total["Fullest"][0]["ID"]) == (1, 1, "db1")
        assert 2 * MIB <= total["UsedBytes"] < 3 * MIB
        assert [row["ID"] for row in fleet.ask("GET", "/v1/volumes/find", trouble="full")["Volumes"]] == ["db1"]
        client = SyncClient(Connection(fleet.servers[0].url))
        assert (client.usage("db1").total_bytes, client.usage("hung")) == (MIB, None)
        assert "2.0 MiB of 1.0 MiB" in host.run("mounts")[1]
        assert "abnormal" in str(fleet.ask("GET", "/v1/volume/csi/db1/history"))
        host.unmount(volume="hung")
        host.unmount()
        until(lambda: usage_at(fleet.servers[0]) == {"Usage": None, "Abnormal": []}, "it has left")


def test_the_file_system_is_asked_if_the_plugin_does_not_say(fleet):
    host = fleet.host("a")
    host.start()
    host.ready()
    fleet.volume()
    expected = os.statvfs(host.mount())
    usage = until(lambda: usage_at(fleet.servers[0])["Usage"], "it is measured")
    assert (usage["TotalBytes"], usage["TotalInodes"]) == (expected.f_blocks * expected.f_frsize, expected.f_files)
    assert fleet.calls("NodeGetVolumeStats") == []


def test_a_plugin_gets_few_measurements_at_a_time_and_mounts_pass_them(tmp_path):
    with fleet_of(tmp_path, whole_life=True) as fleet:
        host = fleet.host("a")
        host.start()
        host.ready()
        fleet.faults(*[Fault(call="NodeGetVolumeStats", kind="hang")] * 6)
        for number in range(6):
            fleet.volume(f"large{number}")
            host.mount(volume=f"large{number}")
        until(lambda: len(fleet.calls("NodeGetVolumeStats")) >= 2, "it is asked")
        time.sleep(3 * LOOK_SECONDS)  # Nothing shows that a call was not made.
        fleet.volume()
        host.mount()
        assert len(fleet.calls("NodeGetVolumeStats")) == 2


def test_a_directory_whose_plugin_gives_no_figures_does_not_show_those_of_the_whole_disk(tmp_path):
    with fleet_of(tmp_path, whole_life=True) as fleet:
        host = fleet.host("a")
        host.start()
        host.ready()
        fleet.faults(Fault(call="NodeGetVolumeStats", kind="fails", code="DEADLINE_EXCEEDED"))
        fleet.volume("slow")
        host.mount(volume="slow")
        until(lambda: "usage_not_given" in host.text(), "its measurement has failed")
        fleet.volume()
        host.mount()
        until(lambda: usage_at(fleet.servers[0])["Usage"], "a later volume is measured")
        usage = usage_at(fleet.servers[0], "slow")["Usage"]
        assert usage is None or usage["UsedBytes"] < MIB  # The next round may have measured it.
