"""The events with which a month opens, while health is clean: a holder that goes, and the faults of storage.

The manual makes no promise when the storage of the only current copy fails. So a month has only one fault of storage,
which begins while there are two current copies. Each function takes the site, a service and random numbers. It returns
the host and the function that ends its fault, because that end overlaps with the month's other events.
"""

import mmap
import re
import shutil
from functools import partial

from tests.invitations import with_tokens
from tests.machines import package
from tests.machines.disks import FAULTS, STALLS
from tests.machines.replicas import LVM
from tests.machines.three_hosts import LOAD_IMAGES, SAVE_IMAGES
from tests.machines.year import laws, upkeep
from tests.machines.year.beginning import HOSTS_OF, SERVICES, prepare_host


def _is_named(site, words):
    """Health may stay clean only if the plug can still be pulled, which these faults rule out."""

    def names_it():
        site.clock.sleep(2)
        return any(words in problem["Text"] for problem in site.problems())

    with laws.under(laws.RETURNS):
        site.tools.until(names_it, f"health says: {words}")


def _without(site, holder, switch_off):
    heirs = {service: roles[1] for service in SERVICES if (roles := site.roles(service))[0] is holder}
    switch_off()
    for service, heir in heirs.items():
        laws.returns(site, service, heir)
    return holder, holder.boot


def pulled_plug(site, service, random):
    """The cable goes first, so that a write which was acknowledged before it had reached the other copy is lost."""

    def switch_off():
        holder.link(up=False)
        site.clock.sleep(2)
        holder.power_cut()
        holder.link(up=True)

    holder, _ = site.roles(service)
    return _without(site, holder, switch_off)


def shutdown(site, service, random):
    """The database still writes while it stops, so it needs the other copy longest."""

    def switch_off():
        holder.run("systemctl poweroff --no-block &")
        site.tools.until(lambda: not holder.is_on, f"{holder.name} is off")

    holder, _ = site.roles("pg")
    return _without(site, holder, switch_off)


def failed_disk(site, service, random):
    """The manual names a power cut in the moment after the failure as a limit, so this waits for the move."""
    host = random.choice(site.roles(service))
    _without(site, host, host.pool.fail)
    _is_named(site, f"the copy on {host.name} is away")
    return host, host.pool.restore


def _lose_root_disk(site, host, fault):
    """The host must end by itself. It can't boot from such a disk, so it then stays off until its fault ends."""

    def fail():
        resets = host.resets()
        fault(host.root_disk)
        with laws.under(laws.RETURNS):
            site.tools.until(lambda: host.resets() > resets, f"{host.name} has reset itself")
        host.power_cut()

    return _without(site, host, fail)


def _dies_for_good(site, host):
    """The owner follows "One lost host" in docs/guides/tasks.md."""
    volumes = [volume for volume in upkeep.VOLUMES if host in site.roles(volume)]
    node = site.tools.copies(volumes[0])[host.name]["NodeID"]
    survivor = next(site.hosts[name] for name in HOSTS_OF["pg"] if name != host.name)
    site.use_token_of(survivor)
    survivor.sh(SAVE_IMAGES)
    _lose_root_disk(site, host, FAULTS["dies"])
    joining = re.search(
        r"volstore setup server --join .*", with_tokens(site.sh(f"volstore node replace --yes {host.name}"))
    )[0]
    host.root_disk.erase()
    host.own_disk.erase()
    prepare_host(host, package.of_checkout())
    host.sh(f"{LOAD_IMAGES}; {joining}")
    for service in (service for service, names in HOSTS_OF.items() if host.name in names):
        upkeep.install_service(site, host, service)
    for volume in volumes:
        site.insist(f"volstore volume copy replace {volume} {node}")
    laws.becomes_clean(site)  # Until then, those volumes have only one copy.
    return host, lambda: None


def _of_root_disk(name, fault, role):
    def opening(site, service, random):
        return fault(site, site.roles(service)[role == "standby"])

    opening.__name__ = f"root_disk_of_{role}_{name}".replace(" ", "_").replace("-", "_")
    return opening


_ROOT_FAULTS = {name: partial(_lose_root_disk, fault=fault) for name, fault in FAULTS.items()}
_ROOT_FAULTS |= {f"stops {name}": partial(_lose_root_disk, fault=stall) for name, stall in STALLS.items()}
_ROOT_FAULTS["dies for good"] = _dies_for_good
OF_ROOT_DISKS = [_of_root_disk(*fault, role) for fault in _ROOT_FAULTS.items() for role in ("holder", "standby")]


def full_pool(site, service, random):
    _, host = site.roles(service)
    ballast = f"{host.pool.group}/ballast"
    host.sh(f"lvcreate {LVM} -V 2G -n ballast {host.pool.group}/volstore-pool")
    assert host.run(f"dd if=/dev/zero of=/dev/{ballast} bs=4M oflag=direct").returncode
    _write_file(site, service)
    _is_named(site, "full")
    return host, lambda: host.sh(f"lvremove {LVM} -y {ballast}")


def full_root_disk(site, service, random):
    host = random.choice(site.roles(service))
    host.sh("mkdir /filler; for size in 1G 64M 4M 64k; do while fallocate -l $size /filler/$((++n)); do :; done; done")
    _is_named(site, "/var/lib/volstore/node is full")
    return host, lambda: host.sh("rm -r /filler; sync -f /")


def _write_file(site, service):
    """The service never reads this file. Returns the text that begins its block 128."""
    text, noise = site.tools.new_name("a text that is easy to find on the disk"), "head -c 512K /dev/urandom"
    site.roles(service)[0].sh(f"cd /srv/{service}; ({noise}; echo {text}; {noise}) >new; mv new marked; sync -f .")
    return text


def rotten_block(site, service, random):
    """A comparison on request stands for the monthly comparison."""
    site.rotten[service] = host = random.choice(site.roles(service))
    device = site.tools.data_device(host, service)
    text = _write_file(site, service)
    finding = f"dd if={device} bs=4M iflag=direct status=none | grep -abo -m1 -F '{text}'"
    block = int(host.sh(finding).split(":")[0]) // 4096
    host.sh(f"dd if=/dev/urandom of={device} bs=4k seek={block} count=1 oflag=direct conv=fsync")
    site.insist(f"volstore volume copy compare {service}")
    _is_named(site, "differ")
    laws.becomes_clean(site)  # The manual says that a resync before the cure may spread the rot.
    with laws.under(laws.KEPT):
        site.roles(service)[0].sh(f"dd if=/srv/{service}/marked bs=2M iflag=direct | grep -aqF '{text}'")
    site.rotten.clear()
    return host, lambda: None


def bad_sector(site, service, random):
    """The database fails over to b, whose disk has a bad sector that nobody knows of. The resync then meets it."""
    a, b = site.hosts["a"], site.hosts["b"]
    if site.roles("pg")[0] is b:
        site.insist("volstore volume move pg a")
        laws.becomes_clean(site)
    text = _write_file(site, "pg").encode()
    with b.own_disk.file.open("rb") as file, mmap.mmap(file.fileno(), 0, prot=mmap.PROT_READ) as disk:
        b.own_disk.set_bad_sectors(site.tools.until(lambda: max(0, disk.find(text)), "the disk has the file"))
    _without(site, a, a.power_cut)
    a.boot()
    _is_named(site, "can't read its copy")
    with laws.under(laws.RETURNS):
        site.database.commits()
        started = site.database.sql("select pg_postmaster_start_time()")
        site.clock.sleep(25)
        assert site.database.sql("select pg_postmaster_start_time()") == started, "The database is restarted in a loop."
    site.has_bad_sector = True
    laws.becomes_clean(site)  # This disk has the only current copy, so no other fault may come first.
    site.has_bad_sector = False
    return b, b.own_disk.set_bad_sectors


def restored_image(site, service, random):
    """The image is older than the 15 s that the manual names as a limit. The copies must stay connected while it is
    taken, or DRBD itself would later know it as old."""
    host, image = site.roles(service)[1], site.lab.work / "image"
    host.save_disks(image)
    host.wake()
    _write_file(site, service)
    site.clock.sleep(20)
    laws.becomes_clean(site)
    _without(site, host, lambda: host.load_disks(image))
    shutil.rmtree(image)
    host.boot()
    laws.becomes_clean(site)  # The host's server has gone back too, so no other server may fail before its cure.
    laws.all_is_there(site)  # A later resync could hide a loss.
    return host, lambda: None


def damaged_backup_target(site, service, random):
    """A repository loses its largest new file. The next backup must notice, because it would share that file."""
    older = set(site.backups.rglob("*"))
    _write_file(site, "ledger")
    site.insist("volstore volume backup create ledger")
    backups = (backup for backup in site.api("GET", "/v1/volumes/backups") if backup["VolumeID"] == "ledger")
    newest = max(backups, key=lambda backup: backup["Time"])
    max(set((site.backups / newest["Folder"]).glob("data/*/*")) - older, key=lambda file: file.stat().st_size).unlink()
    site.attempt("volstore volume backup create ledger", seconds=0)
    laws.backups_restore(site)
    laws.becomes_clean(site)
    with laws.under(laws.RESTORES):
        assert newest["Name"] in site.sh("volstore volume backup list ledger"), "The repair has erased a backup."
    return site.hosts["c"], lambda: None


def careless_update(site, service, random):
    """The database ends during a maintenance, as in a migration. Later, a unit that lacks the volume `wal` tries it."""
    holder, standby = site.roles("pg")
    site.insist("volstore service maintain pg")
    holder.sh("docker kill $(docker ps -q)")
    with laws.under(laws.KEPT):
        site.tools.stays(lambda: site.roles("pg")[0] is holder, "the earlier version doesn't take the data over")
        site.insist("volstore service start pg")
        for host in (standby, holder):
            host.sh("systemctl stop volstore-run-pg")
        tried = standby.run("volstore run pg /mnt/pg -- true")
        assert tried.returncode, "The database could start without its log."
        assert "wal" in tried.stdout, f"The run has failed for another reason: {tried.stdout}"
    for host in (standby, holder):
        host.sh("systemctl start volstore-run-pg")
    return holder, lambda: None
