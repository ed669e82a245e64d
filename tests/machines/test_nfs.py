"""Volumes on the kernel's NFS server, set up by `volstore setup node --nfs`."""

import pytest

from tests.machines.cluster import EXPORT, NAS, nfs_nodes, until
from tests.machines.helpers import check_that_only_the_used_volume_stays
from tests.machines.lab import at_once

SET_UP = nfs_nodes


@pytest.fixture
def nodes(cluster):
    return nfs_nodes(cluster)


def is_healthy(cluster, guest, plugin="nfs"):
    node_id = next(node["ID"] for node in cluster.api("GET", "/v1/nodes") if node["Name"] == guest.name)
    return cluster.api("GET", f"/v1/plugin/csi/{plugin}")["Nodes"].get(node_id, {}).get("Healthy")


@pytest.mark.short_scenario
def test_a_volume_moves_with_its_data_and_not_while_a_container_has_it(cluster, nodes):
    a, b = nodes
    cluster.sh("volstore volume create n1 --class nfs; volstore volume create n2 --class nfs")
    a.sh("volstore mount n1 /srv/n1; volstore mount n2 /srv/n2; echo first >/srv/n1/f; test ! -e /srv/n1/later")
    assert "hard" in a.sh("findmnt -no OPTIONS /srv/n1").split(",")
    assert a.sh("ls /srv/n2") == ""
    check_that_only_the_used_volume_stays(a, "n1", "n2")

    assert (
        b.sh("volstore mount n1 /srv/n1 >/dev/null 2>&1; cat /srv/n1/f; volstore unmount n1 2>/dev/null") == "first\n"
    )


def test_a_host_that_gets_a_volume_back_sees_at_once_what_another_wrote(cluster, nodes):
    """A client of NFS keeps what it knows of a directory for up to a minute, and longer with these options."""
    a, b = nodes
    nas = cluster.nas()
    nas.sh(f"mkdir -p {EXPORT}-cached; exportfs -o rw,no_root_squash,no_subtree_check 10.0.0.0/16:{EXPORT}-cached")
    for guest in nodes:
        guest.sh(f"mkdir -p /mnt/cached; mount -o vers=3,actimeo=3000 nas:{EXPORT}-cached /mnt/cached")
    cluster.nodes("--shared-dir cached=/mnt/cached")
    cluster.sh("volstore volume create c1 --class cached; volstore volume create c2 --class cached")
    a.sh("volstore mount c1 /srv/c1; cd /srv/c1; echo old >log; test ! -e new; cd; volstore unmount c1")
    b.sh("volstore mount c1 /srv/c1; cd /srv/c1; mv log log.1; echo next >log; touch new; cd; volstore unmount c1")
    a.sh("volstore mount c1 /srv/c1; volstore mount c2 /srv/c2")
    assert a.sh("cd /srv/c1; test -e new; cat log") == "next\n"
    check_that_only_the_used_volume_stays(a, "c1", "c2")
    assert "Permission denied" in a.run("sudo -u nobody ls /mnt/cached").stdout

    # Without its mount, the folder is an empty directory on the node's own disk.
    for guest in nodes:
        guest.sh("umount /mnt/cached")
    until(lambda: not any(is_healthy(cluster, guest, "cached") for guest in nodes), "the plugin is unhealthy")
    assert "perhaps its file system isn't mounted" in cluster.sh("volstore plugin status cached")
    assert a.sh("ls -A /mnt/cached") == ""
    for guest in nodes:
        guest.sh(f"mount nas:{EXPORT}-cached /mnt/cached")


def test_copies_keep_owners_and_content_on_either_host(cluster, nodes):
    a, b = nodes
    cluster.sh("volstore volume create p1 --class nfs --size 1GiB")
    a.sh("volstore mount p1 /srv/p1; cd /srv/p1; mkdir -m 700 d; echo x >d/f; ln -s d/f l; chown -R 999:998 d")
    cluster.sh(
        "volstore volume snapshot create p1 p1-monday; volstore volume create p2 --class nfs --from-snapshot p1-monday"
    )
    b.sh("volstore mount p2 /srv/p2")
    assert b.sh("cat /srv/p2/l; stat -c '%u:%g %a' /srv/p2/d") == "x\n999:998 700\n"
    at_once(lambda: a.sh("volstore unmount p1"), lambda: b.sh("volstore unmount p2"))
    assert cluster.nas().sh(f"find {EXPORT} -maxdepth 1 -name '.partial-*' -o -name '.deleted-*'") == ""


def test_bad_storage_is_refused_before_anything_is_written(cluster, nodes):
    a, _ = nodes
    exporting = "exportfs -o {},no_subtree_check 10.0.0.0/16:/export/{}"
    cluster.nas().sh(
        "cd /export; mkdir -p -m 777 squashed read-only other;"
        + ";".join(exporting.format(*pair) for pair in [("rw", "squashed"), ("ro", "read-only")])
        + f"; {exporting.format('rw,no_root_squash', 'other')}"
    )
    before = a.sh("ls -R /etc/volstore; cat /etc/volstore/*.toml")
    for option, error in [
        ("--nfs x=nas:/export/missing", "`exportfs -v` there lists this path"),
        ("--nfs x=nas:/export/squashed", "export it with rw,no_root_squash"),
        ("--nfs x=nas:/export/read-only", "Read-only file system"),
        ("--nfs nas:/export/other", "is not the folder of this node's plugin nfs"),
        ("--shared-dir /opt", "root file system"),
    ]:
        refused = a.run(f"volstore setup node {option}")
        assert (refused.returncode, error in refused.stdout) == (1, True), refused.stdout
    assert a.sh("ls -R /etc/volstore; cat /etc/volstore/*.toml") == before
    assert cluster.nas().sh("find /export/other /export/squashed -mindepth 1") == ""


def test_a_node_shuts_down_in_order_and_boots_with_its_server_late(cluster, nodes):
    a, _ = nodes
    nas = cluster.nas()
    cluster.sh("volstore volume create late1 --class nfs; volstore volume create late2 --class nfs")
    a.sh("volstore mount late1 /srv/late1; echo kept >/srv/late1/f")
    a.sh("mkdir /srv/late2; mount -t volstore -o _netdev late2 /srv/late2")
    a.sh("systemctl poweroff --no-block")
    until(lambda: not a.is_on, "the node is off")
    assert not cluster.api("GET", "/v1/volume/csi/late2")["WriteAllocs"]

    nas.link(False)
    try:
        a.boot()
        until(lambda: f"nas:{EXPORT}" in cluster.sh("volstore plugin status nfs"), "the plugin names its export")
        assert not is_healthy(cluster, a)
        assert a.run("echo lost >/srv/late1/f").returncode != 0
    finally:
        nas.link(True)
    a.sh("volstore node wait")
    assert a.sh("cat /srv/late1/f") == "kept\n"
    assert "ordering cycle" not in a.sh("journalctl -b")

    # The server goes away under a writer, who waits for it.
    a.reach(NAS, False)
    try:
        a.sh("systemd-run -q -u late-writer sh -c 'echo waited >>/srv/late1/f'")
        until(lambda: not is_healthy(cluster, a), "the plugin is unhealthy")
    finally:
        a.reach(NAS, True)
    until(lambda: is_healthy(cluster, a), "the plugin is healthy")
    until(lambda: a.sh("cat /srv/late1/f") == "kept\nwaited\n", "the write has arrived")
    a.sh("volstore unmount late1")
