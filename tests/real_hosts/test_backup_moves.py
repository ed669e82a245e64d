"""Local volumes with real restic: a schedule saves and prunes them, and a copy moves one to another host."""

import json

import pytest

from tests.real_hosts.backups import FOLDER, cluster, setup_command, trap, write_secrets
from tests.real_hosts.lab import until


def make_storage_local(lab, hosts):
    """One host after the other, because the servers don't list a plugin that no node has."""

    def with_topology():
        nodes = lab.api("GET", "/v1/plugin/csi/dir")["Nodes"].values()
        return sum(node["Healthy"] and bool(node["NodeInfo"]["AccessibleTopology"]) for node in nodes)

    for count, host in enumerate(hosts, 1):
        host.sh(f"""
            mkdir /srv/local
            sed -i 's|plugin dir .*|plugin dir /srv/local --node-id {host.name}|' /etc/systemd/system/csi-dir.service
            systemctl daemon-reload; systemctl restart csi-dir volstore-node
        """)
        until(lambda count=count: with_topology() == count, f"{host.name} has a storage of its own", 180)


@pytest.mark.timeout(900)
def test_a_local_volume_moves_by_a_copy_and_is_saved_by_its_schedule(lab):
    a, b = cluster(lab, "a", "b")
    make_storage_local(lab, (a, b))
    write_secrets(a)
    a.sh(f"""
        {setup_command(FOLDER)} --new
        volstore volume create db1 --class default --node a
        volstore run db1 /srv/db -- sh -c 'echo rows > /srv/db/file; chown 999:999 /srv/db; chmod 750 /srv/db'
    """)

    a.sh("volstore volume move db1 b --copy", 600)
    shown = b.sh("volstore run db1 /srv/db -- sh -c 'cat /srv/db/file; stat -c \"%u %a\" /srv/db' 2>/dev/null")
    assert shown == "rows\n999 750\n"
    assert [volume["ID"] for volume in lab.api("GET", "/v1/volumes?type=csi")] == ["db1"]
    assert [row["Why"] for row in lab.api("GET", "/v1/volumes/kept")] == ["reverted"]

    assert "claimed to write by a backup on a" in a.sh("volstore volume history db1")

    def listed():
        return json.loads(a.sh("volstore volume backup list --json db1"))

    (first,) = listed()
    a.sh("volstore volume backup schedule db1 --every 2s --keep 2s")
    until(lambda: first["ID"] not in {backup["ID"] for backup in listed()}, "the schedule has pruned a backup", 300)
    assert {backup["Folder"] for backup in listed()} == {first["Folder"]}

    # A delete doesn't wait for a scheduled backup, and the backups outlast their volume. The schedule is slowed down
    # first, because a further backup that began in the middle of the request would get the delete refused.
    trap(b, "hang", "--tag=data")
    until(lambda: not b.sh("ls /run/traps"), "a scheduled backup hangs", 180)
    a.sh("volstore volume backup schedule db1 --reset")
    a.sh("volstore volume delete --yes db1; volstore volume create db1 --from-backup db1 --node a", 600)
    assert a.sh("volstore run db1 /srv/db -- cat /srv/db/file 2>/dev/null") == "rows\n"
