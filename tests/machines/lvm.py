"""What the scenarios on LVM have in common."""

import json
import re
import shlex

from tests.machines.cluster import until
from tests.machines.lab import at_once

DISK = "/dev/disk/by-id/virtio-shared"
BLOCK = {"block": {}, "access_mode": {"mode": "SINGLE_NODE_WRITER"}}
# Stops the next lvcreate after it has read the metadata and before it writes: LVM archives the old metadata in between.
STOPPING_LVM = """#!/bin/sh
if [ "$1" = lvcreate ] && rm /run/stop-next 2>/dev/null; then
  exec strace -o /run/stopped -e trace=link -e inject=link:signal=STOP:when=1 /usr/sbin/lvm "$@"
fi
exec /usr/sbin/lvm "$@"
"""


def shared_hosts(cluster):
    """The nodes a and b, with the shared volume group `san`."""
    first, _ = at_once(lambda: cluster.guest("a"), lambda: cluster.guest("b"))
    first.sh(f"vgs san || vgcreate san {DISK}0")
    return cluster.nodes("--lvm san --shared")


def calling(group, calls):
    """The command that makes these calls to the group's plugin."""
    socket = f"/run/volstore/plugins/lvm-{group}/csi.sock"
    return f"echo {shlex.quote(json.dumps(calls))} | /opt/volstore/bin/python -m tests.machines.csi_calls {socket}"


def create_call(name, size=8 * 2**20):
    return "CreateVolume", {"name": name, "capacity_range": {"required_bytes": size}, "volume_capabilities": [BLOCK]}


def create_directly(guest, group, names):
    """The IDs of new block volumes, which the registry doesn't know."""
    answers = json.loads(guest.sh(calling(group, [create_call(name) for name in names])))
    assert not [answer for answer in answers if "error" in answer]
    return [answer["volume"]["volume_id"] for answer in answers]


def stop_within_lvcreate(guest, group, name):
    """Begins a create on this guest, and returns the process ID of its LVM command, which stands still."""
    guest.write("/usr/local/sbin/lvm", STOPPING_LVM, "755")
    guest.sh(f"rm -f /run/stopped; touch /run/stop-next; ({calling(group, [create_call(name)])}) >/dev/null &")
    until(lambda: guest.run("grep -q 'stopped by SIGSTOP' /run/stopped").returncode == 0, "lvcreate has stopped")
    return guest.sh("rm /usr/local/sbin/lvm; sync -f /usr/local/sbin; pgrep -x lvm").strip()


def create_from_file(cluster, name, group, size, *, attachment="file-system", fs_type=""):
    (cluster.lab.work / f"{name}.hcl").write_text(
        f'id = "{name}"\nname = "{name}"\ntype = "csi"\nplugin_id = "lvm-{group}"\ncapacity_min = "{size}"\n'
        f'capability {{\n access_mode = "single-node-writer"\n attachment_mode = "{attachment}"\n}}\n'
        + (f'mount_options {{ fs_type = "{fs_type}" }}\n' if fs_type else "")
    )
    cluster.sh(f"volstore volume create {name}.hcl")


def logical_volumes(guest, group):
    return guest.sh(f"lvs --noheadings -o lv_name {group} 2>/dev/null").split()


def active(guest, cluster, name):
    """Whether the volume has a device on this guest."""
    return cluster.api("GET", f"/v1/volume/csi/{name}")["ExternalID"] in guest.sh("ls /dev/mapper")


def problems(cluster, kind):
    return [
        problem["Text"] for problem in cluster.api("GET", "/v1/operator/health")["Details"] if problem["Kind"] == kind
    ]


def is_healthy(cluster, guest, group):
    node_id = next(node["ID"] for node in cluster.api("GET", "/v1/nodes") if node["Name"] == guest.name)
    return cluster.api("GET", f"/v1/plugin/csi/lvm-{group}")["Nodes"].get(node_id, {}).get("Healthy")


def mebibytes(guest, path):
    """The size of the file system at a path."""
    return int(guest.sh(f"df -BM --output=size {path}").split()[1].removesuffix("M"))


def check_sanity(guest, group):
    sizes = "--csi.testvolumesize 16777216 --csi.testvolumeexpandsize 33554432"
    socket = f"/run/volstore/plugins/lvm-{group}/csi.sock"
    said = guest.sh(f"/opt/drivers/csi-sanity --csi.endpoint {socket} {sizes} --ginkgo.no-color", timeout=3000)
    assert " 0 Failed" in said
    return said


def damaging(device):
    """A command that leaves a file without a name. Only an e2fsck by hand repairs that."""
    return f"printf 'write /etc/debian_version loose\\nunlink loose\\nssv state 2\\n' | debugfs -D -w -f - {device}"


def flag_pool(guest, group):
    """Fails one commit of the group's thin pool, so that the kernel flags the pool with needs_check."""
    pool = f"{group}-volstore--pool"
    _, length, _, device, sector = guest.sh(f"dmsetup table {pool}_tmeta").split()

    def load(target):
        loading = f"dmsetup load {pool}_tmeta --table '0 {length} {target}'"
        guest.sh(f"{loading}; dmsetup resume --noudevsync --nolockfs {pool}_tmeta")

    load(f"flakey {device} {sector} 0 1 1 error_writes")
    assert "needs_check" in guest.sh(f"dmsetup message {pool}-tpool 0 create_thin 1000; dmsetup status {pool}-tpool")
    load(f"linear {device} {sector}")


def repair_in(printed):
    """The command that a failed mount has printed, with a yes to each of e2fsck's questions."""
    return re.search(r"needs a repair: .*?`(.*?)`", printed)[1].replace("e2fsck -f", "e2fsck -fy")
