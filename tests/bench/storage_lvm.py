"""Mounts of the LVM plugin against the same calls by hand. LVM needs the device mapper, so both run in a qemu guest.

As a program, this is the part in the guest: `python -m tests.bench.storage_lvm GROUP VOLUME...` prints the seconds of
both as JSON. The guest's processor is emulated, so the budget's 200 ms count for less than on a real host.
"""

import json
import socket
import subprocess
import sys
import time


def measure(cluster, guest, count):
    """The seconds of our mounts and of those by hand, on a node with the shared group `san`."""
    names = [f"bench{number}" for number in range(count)]
    for name in names:
        cluster.sh(f"volstore volume create {name} --class lvm-san --size 16MiB")
    return json.loads(guest.sh(f"/opt/volstore/bin/python -m tests.bench.storage_lvm san {' '.join(names)}"))


def _ask_node_agent(request):
    with socket.socket(socket.AF_UNIX) as agent, agent.makefile() as lines:
        agent.connect("/run/volstore/node.sock")
        agent.sendall(json.dumps(request | {"Wait": 600}).encode() + b"\n")
        last = json.loads(lines.readlines()[-1])
    assert "Done" in last, last


def _shell(script):
    subprocess.run(["sh", "-ec", script], check=True, capture_output=True)


def _seconds_of(function, argument):
    began = time.perf_counter()
    function(argument)
    return time.perf_counter() - began


def _in_guest(group, names):
    """No volume is being made meanwhile, so this may change the group without the turn."""
    ours, by_hand, device = [], [], f"/dev/{group}/hand"
    _shell(f"lvcreate -an -Zn -L 16M -n hand {group}; mkdir -p /srv/hand")
    for name in names:
        calls = f"lvchange -ay {group}/hand; mkfs.ext4 -qF {device}; mount {device} /srv/hand"
        by_hand.append(_seconds_of(_shell, calls))
        _shell(f"umount /srv/hand; lvchange -an {group}/hand")
        ours.append(_seconds_of(_ask_node_agent, {"Do": "mount", "Volume": name, "Path": f"/srv/{name}"}))
        _ask_node_agent({"Do": "unmount", "What": name})
    _shell(f"lvremove -y {group}/hand")
    return ours, by_hand


if __name__ == "__main__":
    json.dump(_in_guest(sys.argv[1], sys.argv[2:]), sys.stdout)
