"""Which stored secrets a request would replace or lose. A mount flag that may hold a password counts as a secret."""

from volstore.common.text import command_line
from volstore.registry.core.acl.callers import Rights
from volstore.registry.core.classes.rules import hides_a_secret
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.volumes.registration import Registration
from volstore.registry.core.volumes.rows import REDACTED, MountOptions, Volume


def hide_a_secret(options: MountOptions | None) -> bool:
    return options is not None and any(map(hides_a_secret, options.mount_flags))


def has_secret_flags(volume: Volume) -> bool:
    return hide_a_secret(volume.mount_options)


def has_any(volume: Volume) -> bool:
    return bool(volume.secrets) or has_secret_flags(volume)


def sets_flags(given: Volume) -> bool:
    """Whether a request sets or removes the mount flags. The placeholder that reads show leaves them as they are."""
    return given.mount_options is not None and given.mount_options.mount_flags != (REDACTED,)


def _sets_secrets(given: Volume, command: Registration) -> bool:
    return bool(given.secrets) or command.removes_secrets(given)


def displaced(state: State, given: Volume) -> list[Volume]:
    """The kept volumes with secrets whose rows go away when `given` is registered as a new volume."""
    if not state.kept.rows:
        return []
    rows = state.kept.on_disk(given.plugin_id, given.external_id)
    return [row.volume for row in rows if row.namespace == given.namespace and has_any(row.volume)]


def are_overwritten(state: State, rights: Rights, given: Volume, command: Registration) -> bool:
    """Whether the request sets or removes secrets that are stored for a volume, a kept volume or another caller's
    running create. The result must not depend on the secrets' values, or it would confirm a guess."""
    sets_secrets = _sets_secrets(given, command)
    if not (sets_secrets or sets_flags(given)):
        return False

    def hits(has_secrets: bool, stored: Volume | None) -> bool:
        return (sets_secrets and has_secrets) or (sets_flags(given) and stored is not None and has_secret_flags(stored))

    if (existing := state.volume(given.namespace, given.id)) is not None:
        return not command.if_exists and command.redefines(given) and hits(bool(existing.secrets), existing)
    if not command.makes_disks:
        return any(hits(bool(kept.secrets), kept) for kept in displaced(state, given))
    running = state.lifecycle.creating(given.namespace, given.id)
    if running is None or not command.redefines(given):
        return False
    is_own = rights.token and running.caller and running.caller.accessor_id == rights.token.accessor_id
    return not is_own and hits(bool(running.secrets), running.volume)


def loss_refusal(state: State, given: Volume, command: Registration) -> Refusal | None:
    """Refuse a new volume that says nothing about the secrets of the kept volume whose place it would take."""
    for kept in displaced(state, given):
        if kept.secrets and not _sets_secrets(given, command):
            what, how = "secrets", 'give the secrets, or drop them with "Secrets": {} (in a file, secrets {})'
        elif has_secret_flags(kept) and not sets_flags(given):
            what = "a mount flag that may hold a password"
            how = 'give the mount flags, or drop them with "MountOptions": {} (in a file, mount_options {})'
        else:
            continue
        renamed = {} if kept.id == given.id else {"as": given.id}
        if len(state.kept.named(kept.namespace, kept.id)) > 1:
            renamed["disk"] = kept.external_id
        return Refusal(
            409,
            f"validation: the disk of volume {given.id} already exists as the kept volume {kept.id}, with {what}, "
            f"which this register would lose: {how}. To bring the volume back whole, run "
            f"{command_line('volume restore', kept.id, namespace=kept.namespace, **renamed)}",
        )
    return None


def are_lost_by_deregister(state: State, volume: Volume | None) -> bool:
    """Whether the volume has secrets, and wouldn't be kept because its namespace has the disk under another ID too."""
    if volume is None or not (volume.external_id and has_any(volume)):
        return False
    return len(state.on_disk_in(volume.plugin_id, volume.external_id, volume.namespace)) > 1
