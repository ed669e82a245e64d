"""The lab itself: the other scenarios rely on its storage and on its power switches."""

import shlex

from tests.machines.cluster import until


def test_a_node_has_its_storage_and_a_fence_agent_switches_it_off(cluster):
    guest = cluster.node("a")
    assert "a" in [node["Name"] for node in cluster.api("GET", "/v1/nodes")]
    assert "ready" in cluster.sh("volstore node status")
    cluster.lab.lun("lab")
    assert guest.sh(f"blockdev --getsize64 {cluster.log_in(guest, 'lab')}") == f"{2**30}\n"
    assert guest.sh("blockdev --getsize64 /dev/disk/by-id/virtio-shared0") == f"{4 * 2**30}\n"

    cluster.lab.in_hub(
        f"{shlex.join(cluster.lab.debian)} fence_ipmilan", input="\n".join([*guest.bmc().split(), "action=off\n"])
    )
    until(lambda: not guest.is_on, "the guest is off")
