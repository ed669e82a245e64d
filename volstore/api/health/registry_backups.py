"""Finds out whether the registry needs backups that it lacks, and whether its backups give secrets away."""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from volstore.api.operator.cluster_admin import ServerStatus
from volstore.core.lifecycle.disks import lives
from volstore.core.problem import NOTICE, PROBLEM, Problem, declare, label
from volstore.core.state import State
from volstore.core.volume_backups import catalogue
from volstore.core.volumes.rows import Volume

NO_REGISTRY_BACKUP = declare(
    "no-registry-backup",
    NOTICE,
    "A volume has no backups of its own, and the servers know of no registry backup.",
    "Back that volume up. Or save the registry, with the setting backup_to or with the unit volstore-backup.timer.",
)
UNENCRYPTED = declare(
    "registry-backup-unencrypted",
    PROBLEM,
    "Registry backups with secrets leave the servers unencrypted.",
    'Run `volstore keys create FILE`, and give each server that file as its backup_key_file: see "Encrypted backups" '
    "in docs/setups/recovery.md. Then delete the unencrypted backups.",
)


def without_backup(state: State, servers: Sequence[ServerStatus]) -> Iterator[Problem]:
    """A volume that has backups of its own comes back with its settings, and so needs no registry backup."""
    if not (servers and state.attachments.used) or any(server.schedule or server.last_backup for server in servers):
        return
    if volume := next((volume for volume in state.oldest_volumes() if not _is_saved(state, volume)), None):
        name = label((volume.namespace, volume.id))
        text = f"the registry has had no backup since the servers started, and volume {name} has none of its own"
        yield Problem(NO_REGISTRY_BACKUP, text)


def _is_saved(state: State, volume: Volume) -> bool:
    """Whether the volume has backups, or is scheduled to get them. A restore's temporary volume needs none."""
    tables, main = state.volume_backups, lives.main_name(state, volume)
    plan = tables.plan_of(main.namespace, main.id)
    if (plan is not None and plan.every and not plan.error) or (volume.namespace, volume.id) in tables.scratch.rows:
        return True
    return any(row.staying for row in catalogue.repositories_of(state, main))


def unencrypted(state: State, servers: Sequence[ServerStatus]) -> Iterator[Problem]:
    """Several servers must share their folder, so only the folder of a lone server may lie on its own host."""
    places = (
        server.schedule.to
        for server in servers
        if server.schedule and not server.backup_key and (len(server.peers) > 1 or "://" in server.schedule.to)
    )
    if (place := min(places, default="")) and (secret := _some_secret(state)):
        yield Problem(UNENCRYPTED, f"the registry backups in {place} aren't encrypted, and hold {secret}")


def _some_secret(state: State) -> str:
    """Name the worst kind of secret that a backup would have in clear text, or return ""."""
    if state.volume_backups.targets.rows:
        return "the password of the volumes' backups"
    if any(device.options for device in state.failover.devices):
        return "the logins of fence devices"
    if state.replicas.rows:
        return "the secrets with which hosts replicate volumes"
    if state.notifications.receivers.url or state.notifications.receivers.alive_url:
        return "the secret URLs for notifications"
    if any(method.config.client_secret for method in state.access.methods):
        return "the secret of an auth method"
    has_secrets = (
        any(row.secrets for row in state.classes)
        or any(row.secrets or row.volume.secrets for row in state.kept)
        or any(volume.secrets for volume in state.oldest_volumes())
    )
    return "the secrets of volumes" if has_secrets else ""
