"""`volstore setup remove` on a host with NFS, a shared volume group, and a volume group of its own."""

from tests.machines import lvm
from tests.machines.cluster import EXPORT
from tests.machines.lab import at_once

SET_UP = lvm.shared_hosts
CLASSES = ("nfs", "lvm-san", "lvm-leaving")
NFS = f"--nfs nas:{EXPORT}"
# LVM keeps copies of each group's metadata in /etc/lvm.
STATE = """
find /etc /run /usr/local /usr/sbin /var/lib /var/log /root/.config -xdev -path /etc/lvm -prune \\
    -o -path /run/systemd -prune -o -path /run/udev -prune -o -ipath '*volstore*' -print 2>/dev/null | sort
findmnt -rno TARGET | grep volstore; pgrep -af 'bin/volstor[e]'; systemctl list-units --no-legend 'volstore*'
"""


def test_a_removed_node_is_as_before_and_its_volumes_keep_their_data(cluster):
    _, _, leaving = at_once(cluster.nas, lambda: lvm.shared_hosts(cluster), lambda: cluster.guest("c"))
    leaving.sh(f"vgcreate leaving {lvm.DISK}2")
    before = leaving.run(STATE).stdout
    setup = f"volstore setup node --join {cluster.join_token} {NFS} --lvm leaving"
    leaving.sh(f"{setup}; volstore setup node --lvm san --shared")
    for name in CLASSES:
        cluster.sh(f"volstore volume create left-{name} --class {name} --size 16MiB")
        leaving.sh(f"volstore mount left-{name} /srv/{name}; echo {name} >/srv/{name}/f")
    lvm.create_directly(leaving, "san", ["with-the-turn"])
    assert "volumes are mounted" in leaving.run("volstore setup remove --yes").stdout
    for name in CLASSES:
        leaving.sh(f"volstore unmount left-{name}")

    assert "Kept" not in leaving.sh("volstore setup remove --yes")
    assert leaving.run(STATE).stdout == before
    assert "volstore_volume" not in leaving.sh("ls /dev/mapper")
    assert "c" not in [node["Name"] for node in cluster.api("GET", "/v1/nodes")]

    def check_data(guest, name):
        guest.sh(f"volstore mount left-{name} /srv/{name}")
        assert guest.sh(f"cat /srv/{name}/f") == f"{name}\n"
        guest.sh(f"volstore unmount left-{name}")

    for name in ("nfs", "lvm-san"):
        check_data(cluster.node("a", NFS), name)
    leaving.sh(setup)  # the host joins as a new node, and has the volumes of its own group again
    check_data(leaving, "lvm-leaving")
    cluster.sh("volstore volume deregister left-lvm-leaving")
    leaving.sh("volstore setup remove --yes")
    leaving.power_cut()
