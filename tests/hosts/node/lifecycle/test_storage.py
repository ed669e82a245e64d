"""A real folder fills up while nothing is mounted, every server says so, and health's advice frees it."""

import os
import shutil

import pytest

from tests.hosts.csi.fleet import fleet_of
from tests.hosts.csi.small_storage import DirHost, advised, done, file_system, storage_problems, volstore
from tests.hosts.csi.world import PLUGIN, needs_root, until
from volstore.client import Connection, SyncClient

pytestmark = [needs_root, pytest.mark.timeout(400)]
MIB = 1 << 20
PATIENCE = 120


def disk_of(fleet, folder, name):
    done(fleet, f"volume create {name} --class small")
    return folder / fleet.shown(name)["ExternalID"]


def test_a_shared_folder_that_the_bin_has_filled_is_freed_by_the_advice_of_health(tmp_path):
    with file_system(tmp_path / "disk", 64 * MIB, "mkfs.ext4", "-m0") as folder, fleet_of(tmp_path, 3) as fleet:
        for name in "ab":
            host = DirHost(fleet, name, folder, "--shared")
            host.start()
            host.ready()
        fleet.ask("PUT", "/v1/class/small", {"PluginID": PLUGIN, "KeepDeleted": "24h"})
        old, lost = disk_of(fleet, folder, "old"), disk_of(fleet, folder, "lost")
        found = os.statvfs(folder)
        (old / "data").write_bytes(os.urandom(int(found.f_bavail * found.f_frsize * 0.87)))
        done(fleet, "volume delete old")
        shutil.rmtree(lost)

        def told():
            problems = storage_problems(fleet)
            return "disk-gone" in problems and " MiB: destroy" in problems.get("storage-nearly-full", "") and problems

        problems = until(told, lambda: str(storage_problems(fleet)), PATIENCE)
        for server in fleet.servers:
            client = SyncClient(Connection(server.url))
            until(lambda client=client: [one["NearlyFull"] for one in client.get("/v1/volumes/storage")] == [True], "")
        code, out, err = volstore(fleet, "status")
        assert (code, out.splitlines()[-1].split()[0]) == (0, "Servers")
        (row,) = [line for line in err.splitlines() if f"{folder}  " in line]  # Two spaces end a cell of the table.
        assert ("shared" in row, "nearly full" in row) == (True, True)
        assert err.count(str(folder)) == 3, "the row, and the two problems of the storage"
        done(fleet, advised(problems["storage-nearly-full"])[0])
        done(fleet, advised(problems["disk-gone"])[-1])
        until(lambda: not storage_problems(fleet), lambda: str(storage_problems(fleet)), PATIENCE)
