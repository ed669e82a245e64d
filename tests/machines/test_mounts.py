"""What the node agent makes of real kernels' mounts: SMB and FUSE with several volumes, and an ext4 that fails."""

import pytest

from tests.machines.cluster import until
from tests.machines.helpers import check_that_only_the_used_volume_stays

_SHARE = "[global]\nmap to guest = Bad User\nload printers = no\n[volumes]\npath = /smb\nwritable = yes\n"
_SHARE += "guest ok = yes\nforce user = root\n"
# The node agent's probes, by themselves: none of volstore's own plugins mounts a whole LUN.
_PROBE = """
import asyncio
from volstore.linux.mounts import mountinfo
from volstore.hosts.node.host import probes
from volstore.hosts.node.own_disk import why_unwritable
print(*(fault.text for fault in asyncio.run(probes.faults(mountinfo.read(), ["/mnt/ext4"], [])).values()))
print(why_unwritable("/mnt/ext4"), end="")
"""
# When its journal fails, ext4 refuses writes on Debian 12, and shuts down on Debian 13.
_FAULT_BY_ERROR = {
    "Read-only file system": "has become read-only",
    "Input/output error": "is dead (Input/output error)",
}


@pytest.mark.parametrize("kind", ["smb", "fuse"])
def test_volumes_of_one_share_are_told_apart(cluster, kind):
    a = cluster.node("a")
    a.sh(f"mkdir -p /{kind} /mnt/{kind}")
    if kind == "smb":
        a.write("/etc/samba/smb.conf", _SHARE)
        a.sh("systemctl start smbd; mount -t cifs -o guest,dir_mode=0700 //127.0.0.1/volumes /mnt/smb")
    else:
        a.sh("bindfs /fuse /mnt/fuse")
    cluster.node("a", f"--shared-dir {kind}=/mnt/{kind}")
    for name in (f"{kind}1", f"{kind}2"):
        cluster.sh(f"volstore volume create {name} --class {kind}")
        a.sh(f"volstore mount {name} /srv/{name}; touch /srv/{name}/of-{name}")
    assert a.sh(f"ls /srv/{kind}2") == f"of-{kind}2\n"
    check_that_only_the_used_volume_stays(a, f"{kind}1", f"{kind}2")


def test_an_ext4_that_refuses_writes_is_noticed(cluster):
    a = cluster.guest("a")
    target = cluster.lab.lun("fails")
    device = cluster.log_in(a, "fails")
    a.write("/run/probe.py", _PROBE)
    a.sh(f"mkfs.ext4 -q {device}; mkdir /mnt/ext4; mount {device} /mnt/ext4")
    # An error that the file system has got over is no fault.
    a.sh(f"echo harmless >/sys/fs/ext4/$(basename $(realpath {device}))/trigger_fs_error; touch /mnt/ext4/f; sync")
    assert a.sh("/opt/volstore/bin/python /run/probe.py") == "\n"

    cluster.lab.tgtadm(f"-m logicalunit -o update -t {target} -l 1 --params readonly=1")
    until(lambda: a.run("sync; touch /mnt/ext4/$RANDOM").returncode, "ext4 gives up")
    cluster.lab.tgtadm(f"-m logicalunit -o update -t {target} -l 1 --params readonly=0")
    error = a.run("touch /mnt/ext4/new").stdout.rpartition(": ")[2].strip()
    as_volume, as_own_disk = a.sh("/opt/volstore/bin/python /run/probe.py").splitlines()
    assert _FAULT_BY_ERROR[error] in as_volume
    assert as_own_disk.startswith("the disk of /mnt/ext4 is ")
    a.sh("umount /mnt/ext4")
