"""A company without a scheduler, on a bad day: 200 volumes of four classes on six hosts, one of which is dead.

The manual's pictures show this company. `fleet.py` has the volumes that a scheduler uses, with hostile names.
"""

import random
import time
from itertools import product

from msgspec.structs import replace

from tests.registry.core.lifecycle.driver import Driver
from tests.registry.core.volume_backups.restic import Restic
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.replicating_hosts import CLASS, ReplicatingHost, create_replicated
from volstore.protocol.volume_users import CONTAINER, FSTAB, SERVICE, User

_TEAMS = (
    *("billing", "blog", "chat", "crm", "docs", "git", "ledger", "mail", "maps", "media"),
    *("metrics", "orders", "payroll", "search", "shop", "sso", "stock", "support", "tickets", "wiki"),
)
_KINDS = {
    "archive": "bulk",
    "cache": "scratch",
    "db": "fast",
    "db-test": "scratch",
    "exports": "bulk",
    "index": "fast",
    "logs": "bulk",
    "queue": "fast",
    "tmp": "scratch",
    "uploads": "bulk",
}
"""Each team has a volume of each kind, of this class."""
_CLASSES = {
    "fast": {"Description": "Databases", "KeepDeleted": "7d", "SnapshotSchedule": {"Every": "6h", "Keep": "7d"}},
    "bulk": {"Description": "Files", "KeepDeleted": "1d"},
    "scratch": {"Description": "Data that can be made again"},
}
_WITH_SERVICES = ("billing", "blog", "crm", "ledger", "orders", "shop", "wiki")
_ON_THE_DEAD_HOST = ("billing-db", "ledger-db")
_NEARLY_FULL = {"billing-logs": 0.94, "mail-uploads": 0.97}


class DatedRestic(Restic):
    """Gives backups the present time and a plausible size."""

    age = 0
    """The seconds by which the next backups are dated back."""

    def _save(self, place, folder, given):
        made = super()._save(place, folder, given)
        made = replace(made, time=int(time.time()) - self.age, size=7 * GIB, files=21_480)
        folder.backups[made.id] = made, ""
        return made


def build(url: str) -> None:
    draw = random.Random(7)
    controller = Host(url, 100, "app-1", "san", Driver())
    controller.restic = DatedRestic(controller.restic.disk_of)
    send(url, "volumes/backups/target?detach=true", {"Target": "/mnt/backups"})
    controller.answer()
    app_hosts = controller, Host(url, 101, "app-2", "san"), Host(url, 102, "app-3", "san")
    first, second, dead = db_hosts = [ReplicatingHost(url, 102 + number, f"db-{number}") for number in (1, 2, 3)]
    send(url, "class/replicated", CLASS)
    for name, settings in _CLASSES.items():
        send(url, f"class/{name}", {"PluginID": "san", "DefaultSize": 10 * GIB} | settings)
    mounted = []
    for number, (team, kind) in enumerate(product(_TEAMS, _KINDS)):
        id = f"{team}-{kind}"
        size = draw.choice((10, 20, 50, 100, 200, 500)) * GIB
        if kind == "db" and team in _WITH_SERVICES:
            standby = dead if id in _ON_THE_DEAD_HOST else second
            create_replicated(id, size, (first, standby), db_hosts)
            first.serve(id, 200 + number, User(SERVICE, f"postgres-{team}.service"), standby)
            mounted.append((first, id))
            continue
        controller.create(id, _KINDS[kind], size)
        if kind in ("cache", "db", "index", "logs", "queue", "uploads"):
            host = dead if id == "blog-index" else draw.choice(app_hosts)
            is_mount = kind == "uploads"
            host.mount(id, 200 + number, User(FSTAB, path=f"/srv/{team}") if is_mount else User(CONTAINER, team))
        else:
            continue
        mounted.append((host, id))
        if _KINDS[kind] == "fast" or kind == "uploads":
            controller.snapshot(id, f"{id}-before-upgrade")
    for host, id in mounted:
        if host is not dead:
            host.measure(id, _NEARLY_FULL.get(id, draw.uniform(0.05, 0.8)))
    for host, id in mounted:
        host.restic = controller.restic  # All hosts reach the same target.
        send(url, f"volume/csi/{id}/backup?detach=true")
        host.answer()
    dead.die()
    for id in _ON_THE_DEAD_HOST:
        first.go_on_alone(id)
