"""What an owner does. Most functions take the site, a host and random numbers, as the faults do.

volstore may refuse upkeep during a fault. The function then returns False, and the event isn't counted.
"""

from functools import partial

from tests.machines import package
from tests.machines.lab import at_once
from tests.machines.replicas import LEDGER
from tests.machines.year import laws
from tests.machines.year.beginning import HOSTS_OF, SERVICES, arguments_of, install

VOLUMES = [volume for volumes in SERVICES.values() for volume in volumes]


def upgrade(site, host, random):
    """The package's own restart spares a server while another server is away. This owner restarts it all the same."""
    install(host, package.of_checkout())
    host.sh("systemctl restart volstore; systemctl restart volstore-node; systemctl try-restart volstore-replicated")


def new_units(site, host, random):
    """Replaces the handwritten units, as docs/reference/service-rules.md says."""
    for service in (service for service, names in HOSTS_OF.items() if host.name in names):
        host.sh(f"systemctl disable --now {service}; rm /etc/systemd/system/{service}.service")
        install_service(site, host, service)


def install_service(site, host, service):
    # The command needs the node agent, which the host's last fault may have killed.
    site.tools.until(lambda: site.tools.succeeds(host, "systemctl is-active volstore-node"), "the node agent runs")
    host.sh(f"cd /; volstore service install {arguments_of(service, site.image_version)}")


def reboot(site, host, random):
    host.reboot()


def move(site, host, random):
    service = random.choice(list(SERVICES))
    return site.attempt(f"volstore volume move --wait 2m {service} {site.roles(service)[1].name}")


def drain(site, host, random):
    has_begun = site.attempt(f"volstore node drain --detach {host.name}")
    site.clock.sleep(random.uniform(3, 15))
    site.insist(f"volstore node drain --disable {host.name}")
    return has_begun


def growth(site, host, random):
    volume = random.choice(VOLUMES)
    size = site.api("GET", f"/v1/volume/csi/{volume}")["Capacity"] // 2**20 + 4
    return site.attempt(f"volstore volume expand --detach {volume} --size {size}MiB")


def replaced_copy(site, host, random):
    """The ledger's copy goes to the third host, and a copy of the database is made again in its place."""
    volume = random.choice(VOLUMES)
    holder, old = site.roles(volume)
    (new,) = set(site.hosts.values()) - {holder, old} if volume == "ledger" else [old]
    return site.attempt(f"volstore volume copy replace {volume} {old.name} {new.name}")


def comparison(site, host, random):
    return site.attempt(f"volstore volume copy compare {random.choice(VOLUMES)}")


def maintenance(site, host, random):
    service = random.choice(list(SERVICES))
    has_begun = site.attempt(f"volstore service maintain --wait 30s {service}")
    site.clock.sleep(random.uniform(1, 8))
    site.insist(f"volstore service start --detach {service}")
    return has_begun


def update(site, host, random):
    """The database gets its other image, as docs/guides/tasks.md says."""
    site.insist("volstore service stop --detach pg")
    site.image_version = 3 - site.image_version
    at_once(*(partial(install_service, site, site.hosts[name], "pg") for name in HOSTS_OF["pg"]))
    site.insist("volstore service start --detach pg")


def backup(site, host, random):
    return site.attempt(f"volstore volume backup create {random.choice(VOLUMES)}")


def restore(site, host, random):
    """Begins to restore the ledger's newest backup as a new volume, which `check_restores` then reads."""
    backups = site.api("GET", "/v1/volumes/backups")
    good = [one for one in backups if (one["VolumeID"], one["State"]) == ("ledger", "good")]
    if not good:
        return False
    newest, volume = max(good, key=lambda one: one["Time"]), site.tools.new_name("restored")
    site.restored[volume] = newest
    return site.attempt(f"volstore volume create {volume} --from-backup {newest['Name']}", seconds=0)


def check_restores(site):
    """For a clean cluster."""
    for volume in sorted({one["ID"] for one in site.api("GET", "/v1/volumes?type=csi")} & set(site.restored)):
        reading = f"volstore run {volume} /mnt/restored -- {LEDGER} read 2>/dev/null"
        stored = dict(line.split() for line in site.roles(volume)[0].sh(reading).splitlines())
        with laws.under(laws.RESTORES):
            laws.has_its_records(site, site.restored.pop(volume), stored)
        site.tools.destroy(volume)
