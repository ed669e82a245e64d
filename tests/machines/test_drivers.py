"""The recipes of docs/setups/drivers.md, as printed, with the drivers in the folder that LAB_DRIVERS names.

That folder needs `nfsplugin`, `iscsiplugin`, `node` and `democratic-csi/`.
"""

import os
import re
from functools import partial
from pathlib import Path

import pytest

from tests.machines.cluster import until
from tests.machines.lab import at_once
from tests.real_hosts.host import CHECKOUT

PAGE = (CHECKOUT / "docs/setups/drivers.md").read_text()


def install(request, section, places, export=""):
    """Follows a section of the page on two nodes. `places`: {name in LAB_DRIVERS: folder in which the page expects it}.
    Returns the cluster, the nodes, and the section's file for the server."""
    for name in places:
        if not Path(os.environ.get("LAB_DRIVERS") or "/nonexistent", name).exists():
            pytest.skip(f"there is no {name} in the folder that LAB_DRIVERS names")
    cluster = request.getfixturevalue("cluster")
    request.node.funcargs["cluster"] = cluster  # for the report of a failure
    blocks = re.findall(r"^```(\w+)\n(.*?)^```$", PAGE.split(f"\n## {section}\n")[1].split("\n## ")[0], re.M | re.S)

    def serve():
        if export:
            cluster.nas().sh(f"mkdir -p {export}; exportfs -o rw,no_root_squash,no_subtree_check 10.0.0.0/16:{export}")

    def follow(node):
        for name, folder in places.items():
            node.sh(f"ln -sf /opt/drivers/{name} {folder}/")
        for language, text in blocks:
            if text.startswith("# /"):
                node.write(text.splitlines()[0].removeprefix("# "), text)
            elif language == "sh":
                node.sh(text)

    _, nodes = at_once(serve, cluster.nodes)
    at_once(*(partial(follow, node) for node in nodes))
    (for_server,) = [text for language, text in blocks if language == "hcl"]
    return cluster, nodes, for_server


def wait_for_plugin(cluster, plugin_id):
    def healthy():
        return [row["NodesHealthy"] for row in cluster.api("GET", "/v1/plugins?type=csi") if row["ID"] == plugin_id]

    until(lambda: healthy() == [2], f"{plugin_id} is healthy on both nodes")


def check_that_data_moves(volume, first, second):
    first.sh(f"volstore mount {volume} /srv/{volume}; echo moved >/srv/{volume}/f; volstore unmount {volume}")
    second.sh(f"volstore mount {volume} /srv/{volume}")
    assert second.sh(f"cat /srv/{volume}/f") == "moved\n"
    second.sh(f"volstore unmount {volume}")


def test_csi_driver_nfs(request):
    cluster, (a, b), its_class = install(request, "csi-driver-nfs", {"nfsplugin": "/usr/local/bin"}, "/export/csi")
    wait_for_plugin(cluster, "csi-nfs")
    cluster.sh("volstore class apply -", input=its_class)
    cluster.sh("volstore volume create k1 --class csi-nfs --size 1GiB")
    check_that_data_moves("k1", a, b)

    cluster.sh("volstore volume snapshot create k1 k1-monday")
    cluster.sh("volstore volume create k2 --class csi-nfs --from-snapshot k1-monday")
    a.sh("volstore mount k2 /srv/k2")
    assert a.sh("cat /srv/k2/f") == "moved\n"
    a.sh("volstore unmount k2")
    cluster.sh("volstore volume delete k2; volstore volume bin empty k2")
    assert "Permission denied" in a.run("sudo -u nobody ls /var/lib/csi-nfs").stdout


def test_csi_driver_iscsi(request):
    cluster, (a, b), its_volume = install(request, "csi-driver-iscsi", {"iscsiplugin": "/usr/local/bin"})
    cluster.lab.lun("d1")
    wait_for_plugin(cluster, "iscsi")
    until(lambda: not cluster.api("GET", "/v1/plugin/csi/iscsi")["Controllers"], "the plugin has no controllers")
    assert "Warning" not in cluster.sh("volstore volume register -", input=its_volume)
    check_that_data_moves("d1", a, b)


def test_democratic_csi(request):
    places = {"node": "/usr/local/bin", "democratic-csi": "/opt"}
    cluster, (a, b), its_class = install(request, "democratic-csi", places, "/export/democratic")
    wait_for_plugin(cluster, "democratic")
    cluster.sh("volstore class apply -", input=its_class)
    cluster.sh("volstore volume create m1 --class democratic")
    check_that_data_moves("m1", a, b)
    cluster.sh("volstore volume delete m1; volstore volume bin empty m1")
    assert cluster.nas().sh("find /export/democratic -name f") == ""
