"""Clones of guests: an image of a guest's disks boots beside that guest, at another address."""

import shutil

from tests.machines.cluster import until

PROBLEM = "node-cloned"
_NUMBERS_APART = 100


def clone_of(host, *, masked=()):
    """Takes an image of the running guest, as a hypervisor's backup does, and returns a guest with those disks. That
    guest is off, and sees the same shared disks. It doesn't start the units in `masked`."""
    lab, name = host.lab, f"{host.name}-clone"
    clone = next((guest for guest in lab.machines if guest.name == name), None)
    if clone is None:
        clone = lab.machine(name, host.number + _NUMBERS_APART, host.mounts, host.shared_disks, host.model)
        clone.own_disk.name = host.own_disk.name  # The guest finds the disk by this serial number.
    clone.kernel_words = [f"systemd.mask={unit}" for unit in masked]
    image = lab.work / f"image-of-{host.name}"
    host.sh("sync")
    host.save_disks(image)
    host.wake()
    clone.load_disks(image)
    shutil.rmtree(image)
    return clone


def problem(cluster):
    """What health says about a clone, or ""."""
    details = cluster.api("GET", "/v1/operator/health")["Details"]
    return "".join(one["Text"] for one in details if one["Kind"] == PROBLEM)


def keeps(cluster, kept, refused):
    """Waits until health names both machines, and the refused machine knows of its refusal."""
    seconds = 600 * kept.lab.clock.slowdown
    words = f"keep the machine at {kept.address}, and give no volumes to the machine at {refused.address}."
    until(lambda: words in problem(cluster), f"health says that the servers {words}", seconds)
    logged = "journalctl -b -o cat -u volstore-node"
    until(lambda: "boot_refused" in refused.sh(logged), f"{refused.name} knows that it is refused", seconds)


def is_forgotten(cluster, slowdown=1):
    until(lambda: not problem(cluster), "health has forgotten the clone", 300 * slowdown)
