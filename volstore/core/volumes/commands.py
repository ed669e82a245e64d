"""The commands about volumes: register and deregister.

Registering an existing volume changes only the given fields, as in today's Nomad. Fields that identify or create the
storage can't change. Secrets and context can, even while the volume is in use, so that users can rotate them. The
refusals have the texts of today's Nomad, with words that keep Terraform's provider from repeating hopeless requests
(core/rules.py).

Nomad's Volumes API page registers a volume with the top-level fields `AccessMode` and `AttachmentMode` instead of
capabilities. From level 9 on, reads of such a volume show these modes. While the volume is unused, a register may
change any of its fields except its external ID and its plugin.
"""

from __future__ import annotations

from functools import lru_cache
from operator import attrgetter
from typing import Any

from msgspec import field
from msgspec.structs import replace

from volstore.core import quota
from volstore.core.acl.callers import WRITE_VOLUME, Rights, may_mount
from volstore.core.attachments import claiming
from volstore.core.belongings import remove_volume
from volstore.core.claims.access_modes import own_modes
from volstore.core.claims.holders import claims, holders, is_alive
from volstore.core.commands import Command, Declaration, in_namespace
from volstore.core.failover.rules import set_failover
from volstore.core.history.changes import REQUEST
from volstore.core.kept.keeping import keep_deregistered
from volstore.core.lifecycle import guards
from volstore.core.nodes.rows import Plugin
from volstore.core.quota import LEAST_REWRITTEN, any_grows, namespace_full, volume_cost
from volstore.core.rules import Refusal, dots_refusal, id_refusal, quoted, short
from volstore.core.standbys.one_writer import automatic_refusal
from volstore.core.state import State
from volstore.core.store import levels
from volstore.core.store.frozen import NOTHING
from volstore.core.store.interning import remembering
from volstore.core.volumes import rows as volume_rows
from volstore.protocol import refusals
from volstore.protocol.refusals import VOLUME_EXISTS

RETAKEN = ("name", "clone_id", "snapshot_id", "parameters", "topologies", "requested_topologies")
"""A register may change these fields only if the volume is unused and is given with top-level modes."""
CLEARED = ("context", "parameters", "topologies")
"""Such a register clears these fields if they are given as empty."""
UNITS = ("B", "kB", "MB", "GB", "TB", "PB", "EB")
_identifying = attrgetter("name", "external_id", "clone_id", "snapshot_id", "plugin_id", "parameters")
_Kind = tuple[str, tuple[volume_rows.Capability, ...], volume_rows.TopologyRequest | None, dict[str, str]]

# The commands that register volumes.


class Registration(Command, frozen=True):
    """The base of the commands that register volumes.

    `volumes` are as the user gave them: unchecked, with their computed fields empty, and each with its own namespace.
    With `keep_secrets`, an existing volume keeps its secrets if none are given. `if_exists` is the HTTP status with
    which an existing ID is refused, or 0 to update that volume. `empty` names, for each volume, the maps and lists that
    were given as empty. `failover` has the volumes' own failover settings. A volume that isn't in it keeps its setting.
    """

    volumes: tuple[volume_rows.Volume, ...]
    keep_secrets: bool = False
    if_exists: int = 0
    empty: dict[volume_rows.Key, tuple[str, ...]] = field(default_factory=dict)
    failover: dict[volume_rows.Key, str] = field(default_factory=dict)


class RegisterVolumes(Registration, frozen=True, tag="put-volumes"):
    """Register all of the volumes, or none.

    An existing volume keeps the fields that aren't given. The module's docstring explains top-level modes.
    """


def merge_volumes(state: State, command: Registration, *, as_nomad: bool = False) -> Refusal | None:
    """Apply a register.

    Only the commands from before level 9 set `as_nomad`, which ignores top-level modes as today's Nomad does.
    """
    refusal = check_merge(state, command, as_nomad=as_nomad)
    if refusal is not None:
        return refusal
    volumes = command.volumes
    if len(volumes) > 1 and not any(state.volume(given.namespace, given.id) for given in volumes):
        rows = [_row(state, None, given, command, as_nomad) for given in volumes]
        state.add_volumes(rows)
    else:
        rows = [put_volume(state, given, command, as_nomad=as_nomad) for given in volumes]
    if command.failover:
        for row in rows:
            if failover := command.failover.get((row.namespace, row.id)):
                set_failover(state, row, failover)
    for row in rows if state.attachments.rows.rows else ():
        for attachment in state.attachments.of_volume(row.plugin_id, row.external_id):
            state.attachments.touch(attachment.node_id, state.index)  # The node needs the volume's new secrets.
    return None


def _may_register(state: State, rights: Rights, command: Registration) -> bool:
    """Whether the caller may register these volumes.

    A change that could send a volume's stored secrets to another server also needs the right to mount, which would
    reveal those secrets anyway.
    """
    namespaces = {volume.namespace for volume in command.volumes}
    return (
        rights.acl.allows_area("plugin", "read")
        and all(rights.acl.allows(WRITE_VOLUME, namespace) for namespace in namespaces)
        and all(
            may_mount(rights, volume.namespace)
            for volume in (command.volumes if command.keep_secrets else ())
            if moves_kept_secrets(state, volume, command.empty.get((volume.namespace, volume.id), ()))
        )
    )


def _register_cost(state: State, command: Registration, most: int) -> int:
    stored = sum([volume_cost(state, volume.namespace, volume.id) for volume in command.volumes])
    return min(stored, most) + (len(command.volumes) - 1) * LEAST_REWRITTEN


def _register_quota(state: State, command: Registration, most_bytes: int) -> Refusal | None:
    for volume in command.volumes:
        if state.volume_sizes.of(volume.namespace) >= most_bytes and _volume_grows(state, volume):
            return namespace_full(volume.namespace, "volumes", most_bytes)
    return None


def _volume_grows(state: State, given: volume_rows.Volume) -> bool:
    old = state.volume(given.namespace, given.id)
    return (
        old is None
        or len(given.requested_capabilities) > len(old.requested_capabilities)
        or any_grows(old, given, "secrets", "context", "mount_options")
        or (bool(given.access_mode) and any_grows(old, given, *RETAKEN))
    )


def rewriting_refusal(state: State, command: Command) -> Refusal | None:
    """Refuse a batch whose stored volumes are larger than REWRITTEN_BYTES together. This holds for every caller."""
    if not isinstance(command, Registration) or len(command.volumes) == 1:
        return None
    stored = sum([volume_cost(state, volume.namespace, volume.id) for volume in command.volumes])
    if stored <= quota.REWRITTEN_BYTES:
        return None
    return Refusal(
        413,
        f"validation: Volumes: these volumes hold {stored} bytes with their histories, and one request may change "
        f"{quota.REWRITTEN_BYTES}: send fewer at once",
    )


def _volume_names(command: Registration) -> list[str]:
    return [in_namespace(volume.namespace, volume.id) for volume in command.volumes]


Declaration(
    RegisterVolumes,
    apply=merge_volumes,
    level=9,
    may=_may_register,
    cause=REQUEST,
    cost=_register_cost,
    quota=_register_quota,
    names=_volume_names,
)

# Checks of a volume that don't depend on the state.


def merge_form_refusal(volume: volume_rows.Volume, *, as_nomad: bool = False) -> str | None:
    """Return why a volume is malformed, whatever the state is, or None if it isn't.

    `as_nomad` adds the checks that only today's Nomad makes, for the commands from before level 9.
    """
    refusal = shape_refusal(volume, volume_rows.ACCESS_MODES_TODAY) or dots_refusal(volume.id)
    if refusal is not None:
        return refusal
    if as_nomad and volume.clone_id and volume.snapshot_id:
        return "validation: only one of snapshot_id and clone_id is allowed"
    checks_request = as_nomad or volume.requested_capabilities
    return _capacity_refusal(volume) or (_request_refusal(volume.requested_topologies) if checks_request else None)


def shape_refusal(volume: volume_rows.Volume, access_modes: tuple[str, ...]) -> str | None:
    """Return why a volume's ID, plugin or modes are missing or malformed, or None if they are valid."""
    access, attachment, capabilities = volume.access_mode, volume.attachment_mode, volume.requested_capabilities
    if not (volume.id and volume.plugin_id and (capabilities or (access and attachment))):
        return _missing(volume)
    return (
        id_refusal("volume", volume.id)
        or (_modes_refusal("", access, attachment, access_modes) if access or attachment else None)
        or (_capabilities_refusal(capabilities, access_modes) if capabilities else None)
    )


def _missing(volume: volume_rows.Volume) -> str:
    modes = () if volume.requested_capabilities else (volume.access_mode, volume.attachment_mode)
    given = (volume.id, volume.plugin_id, *modes)
    wanted = ("volume id", "plugin id", "access mode", "attachment mode")[: len(given)]
    missing = [f"missing {name}" for name, value in zip(wanted, given, strict=True) if not value]
    return "validation: " + ", ".join(missing)


def _modes_refusal(where: str, access: str, attachment: str, access_modes: tuple[str, ...]) -> str | None:
    """Return why one of the two modes is unknown, or None. An empty mode is accepted here."""
    if access in access_modes and attachment in volume_rows.ATTACHMENT_MODES:
        return None
    for kind, mode, known in (
        ("access", access, access_modes),
        ("attachment", attachment, volume_rows.ATTACHMENT_MODES),
    ):
        if mode and mode not in known:
            return f"validation: {where}unknown {kind} mode {quoted(mode)}, one of: {', '.join(known)}"
    return None


@lru_cache(maxsize=256)
def _capabilities_refusal(
    capabilities: tuple[volume_rows.Capability, ...], access_modes: tuple[str, ...]
) -> str | None:
    """Return why a capability is invalid, or None.

    The result is cached, as most volumes request the same capabilities.
    """
    for number, capability in enumerate(capabilities):
        where = f"RequestedCapabilities[{number}]: "
        modes = (("access", capability.access_mode), ("attachment", capability.attachment_mode))
        missing = [f"missing {kind} mode" for kind, mode in modes if not mode]
        if missing:
            return f"validation: {where}{', '.join(missing)}"
        refusal = _modes_refusal(where, capability.access_mode, capability.attachment_mode, access_modes)
        if refusal is not None:
            return refusal
    return None


def bytes_refusal(volume: volume_rows.Volume) -> str | None:
    for name, value in (
        ("RequestedCapacityMin", volume.requested_capacity_min),
        ("RequestedCapacityMax", volume.requested_capacity_max),
        ("Capacity", volume.capacity),
    ):
        if value < 0:
            return f"validation: {name} is {value}: it is a number of bytes, at least 0"
    return None


def _capacity_refusal(volume: volume_rows.Volume) -> str | None:
    """Return why the capacities are invalid, or None. A maximum of 0 means that there is no maximum."""
    low, high = volume.requested_capacity_min, volume.requested_capacity_max
    if low >= 0 and (low <= high or high == 0) and volume.capacity >= 0:
        return None
    refusal = bytes_refusal(volume)
    if refusal is None:
        refusal = f"validation: max requested capacity ({size(high)}) less than or equal to min ({size(low)})"
    return refusal


def _request_refusal(request: volume_rows.TopologyRequest | None) -> str | None:
    if request is None:
        return None
    for topology in request.required:
        if not topology.segments:
            return "validation: required topology is missing segments field"
    for topology in request.preferred:
        if not topology.segments:
            return "validation: preferred topology is missing segments field"
    return None


def size(number: int) -> str:
    """Format a number of bytes in powers of 1000, such as `5 GB` or `1.5 TB`."""
    power = (len(str(number)) - 1) // 3
    whole, tenth = divmod(number * 10 // 1000**power, 10)
    return f"{whole}.{tenth} {UNITS[power]}" if tenth and whole < 10 else f"{whole} {UNITS[power]}"


def modes_and_capabilities(volume: volume_rows.Volume) -> tuple[str, str, tuple[volume_rows.Capability, ...]]:
    """Return the access mode, attachment mode and capabilities of a valid volume.

    Missing modes are taken from its first capability, and missing capabilities from its modes.
    """
    capabilities = volume.requested_capabilities or _capability(volume.access_mode, volume.attachment_mode)
    first = capabilities[0]
    return volume.access_mode or first.access_mode, volume.attachment_mode or first.attachment_mode, capabilities


@lru_cache(maxsize=len(volume_rows.ACCESS_MODES_TODAY) * len(volume_rows.ATTACHMENT_MODES))
def _capability(access_mode: str, attachment_mode: str) -> tuple[volume_rows.Capability, ...]:
    """Return the capabilities for these modes. The cache lets all volumes with the same modes share one object."""
    return (volume_rows.Capability(access_mode, attachment_mode),)


# Checks against the state, and the rows that a register stores.


def check_merge(state: State, command: Registration, *, as_nomad: bool = False) -> Refusal | None:
    """Check first each volume's form and plugin, then each volume against the existing one. Returns the first
    refusal."""
    if not command.volumes:
        return Refusal(400, "missing volume definition")
    seen: set[volume_rows.Key] = set()
    plugin_id = namespace = None  # The plugin and the namespace that were last looked up.
    for volume in command.volumes:
        form = merge_form_refusal(volume, as_nomad=as_nomad)
        if form is not None:
            return Refusal(400, form)
        key = volume.namespace, volume.id
        if key in seen:
            return Refusal(400, f"validation: volume id {quoted(volume.id)} is given twice")
        seen.add(key)
        if volume.plugin_id != plugin_id and state.plugin(plugin_id := volume.plugin_id) is None:
            # Repeating may help here: plugins appear when nodes start.
            return Refusal(400, f"no CSI plugin named: {short(volume.plugin_id)} could be found", refusals.NO_PLUGIN)
    for volume in command.volumes:
        if volume.namespace != namespace and state.namespace(namespace := volume.namespace) is None:
            return Refusal(
                400,
                f"volume {volume.id} is in nonexistent namespace {short(volume.namespace)}: "
                "validation: a volume is registered in a namespace that exists",
            )
        if state.lifecycle.operations.rows and (refusal := guards.register_refusal(state, volume)):
            return refusal
        existing = state.volume(volume.namespace, volume.id)
        if existing is not None:
            if command.if_exists:
                return _exists(volume, command.if_exists)
            given = _plain(volume)
            if not as_nomad:
                existing, given = _prepared(existing, given, command)
            failover = command.failover.get((volume.namespace, volume.id)) or None
            refusal = _change_refusal(state, existing, given) or automatic_refusal(state, existing, failover)
            if refusal is not None:
                return refusal
        elif _is_redacted(volume.mount_options):
            return Refusal(400, f"validation: {_REDACTED_FLAGS}")
    return None


def _exists(volume: volume_rows.Volume, status: int) -> Refusal:
    why = "this request may only create volumes" if status == 412 else "this server has strict_register on"
    return Refusal(status, f"volume {volume.id} already exists in namespace {short(volume.namespace)}, and {why}")


def has_top_level_modes(existing: volume_rows.Volume | None, given: volume_rows.Volume) -> bool:
    """Whether the top-level modes of `given` count.

    They count if it has no capabilities. They also count if a client has read a volume with top-level modes and sends
    it back, because a read shows both the modes and the capabilities.
    """
    return not given.requested_capabilities or (
        existing is not None
        and bool(given.access_mode and given.attachment_mode)
        and volume_rows.is_top_level(existing)
        and given.requested_capabilities == existing.requested_capabilities
    )


def _prepared(
    existing: volume_rows.Volume, given: volume_rows.Volume, command: Registration
) -> tuple[volume_rows.Volume, volume_rows.Volume]:
    """Adjust the stored and the given volume, so that the checks and the merge of today's Nomad follow the rules of
    level 9.

    Fields that level 9 lets a register change are copied into `existing`, so that the checks see no difference.
    """
    if command.keep_secrets and not given.secrets:
        given = replace(given, secrets=existing.secrets)
    if not has_top_level_modes(existing, given):
        return existing, given
    if (given.access_mode, given.attachment_mode) != volume_rows.shown_modes(existing):
        # The user changed the modes, so they replace the capabilities.
        given = replace(given, requested_capabilities=())
    if existing.in_use:
        return existing, given
    taken: dict[str, Any] = {name: getattr(given, name) for name in RETAKEN if getattr(given, name)}
    for name in command.empty.get((given.namespace, given.id), ()):
        if name in CLEARED:
            taken[name] = () if name == "topologies" else NOTHING
    if "requested_topologies" in taken and existing.topologies == _required(existing):
        taken.setdefault("topologies", ())  # The topologies came from the old request, so they are derived again.
    if given.requested_capacity_min or given.requested_capacity_max:
        taken |= {name: getattr(given, name) for name in ("requested_capacity_min", "requested_capacity_max")}
    existing = replace(existing, **taken)
    return existing, replace(given, requested_topologies=existing.requested_topologies)


_REDACTED_FLAGS = (
    f'MountOptions.MountFlags ["{volume_rows.REDACTED}"] is what a read shows instead of them: '
    "give the flags themselves"
)


def stated_capacity(state: State, existing: volume_rows.Volume, given: volume_rows.Volume) -> int:
    """Return the capacity that a register sets, or 0 if it sets none.

    If volstore created the disk, only the plugin can change its capacity. Otherwise an older volume file would undo the
    record of an expansion, and too large a number would prevent an expansion.
    """
    disk = state.lifecycle.disk_of(existing) if given.capacity and existing.capacity else None
    return 0 if disk is not None and disk.csi_name else given.capacity


def _has_other_provider(state: State, volume: volume_rows.Volume, plugin: Plugin) -> bool:
    if state.has(levels.PROVIDERS_COME_LATER) and not (volume.provider and plugin.provider):
        return False
    return plugin.provider != volume.provider


def _change_refusal(state: State, existing: volume_rows.Volume, given: volume_rows.Volume) -> Refusal | None:
    """Refuse a change that a registered volume doesn't allow. The text lists all reasons."""
    against = _identity(existing, given)
    plugin = state.plugin(given.plugin_id)
    if plugin is not None and not against and _has_other_provider(state, existing, plugin):
        against.append(
            f"volume identity cannot be updated: {existing.id}: its provider was {quoted(existing.provider)} and is "
            f"{quoted(plugin.provider)}; deregister the volume first"
        )
    if existing.in_use:
        capabilities = modes_and_capabilities(given)[2]
        used = volume_rows.Capability(existing.access_mode, existing.attachment_mode)
        if used not in capabilities and capabilities != existing.requested_capabilities:
            against.append(
                "volume requested capabilities update was not compatible with existing capability in use "
                f"({used.access_mode} {used.attachment_mode})"
            )
        if _options(existing, given) != _some(existing.mount_options):
            against.append("can not update mount options while volume is in use")
    if _is_redacted(given.mount_options) and not _flags(existing.mount_options):
        against.append(_REDACTED_FLAGS)
    if existing.topologies and _asked(existing) != _asked(given):
        against.append("volume topology request update was not compatible with existing topology")
    current, high = stated_capacity(state, existing, given) or existing.capacity, given.requested_capacity_max
    moved = (given.requested_capacity_min, high) != (existing.requested_capacity_min, existing.requested_capacity_max)
    if moved and 0 < high < current:
        against.append(f"max requested capacity ({size(high)}) less than or equal to current ({size(current)})")
    if not against:
        return None
    text = f"volume exists: {existing.id}: cannot be updated so: unable to update volume: {', '.join(against)}"
    return Refusal(409, f"{text}: claimed by {holders(state, existing)}" if existing.in_use else text, VOLUME_EXISTS)


def _identity(existing: volume_rows.Volume, given: volume_rows.Volume) -> list[str]:
    """Return an error for each changed field that identifies or creates the storage.

    An empty field counts as unchanged.
    """
    if _identifying(existing) == _identifying(given):
        return []
    texts = [
        f"volume {name} cannot be updated from {quoted(old)} to {quoted(new)}"
        for name, old, new in (
            ("name", existing.name, given.name),
            ("external ID", existing.external_id, given.external_id),
            ("clone ID", existing.clone_id, given.clone_id),
            ("snapshot ID", existing.snapshot_id, given.snapshot_id),
            ("plugin ID", existing.plugin_id, given.plugin_id),
        )
        if new and new != old
    ]
    if given.parameters and given.parameters != existing.parameters:
        texts.append("volume parameters cannot be updated")
    return texts


def _plain(volume: volume_rows.Volume) -> volume_rows.Volume:
    """Return the volume with the mode READER_AS_INIT_WRITES, which isn't one of CSI's, replaced by READER_ONLY."""
    if volume.access_mode == volume_rows.READER_AS_INIT_WRITES:
        volume = replace(volume, access_mode=volume_rows.READER_ONLY)
    if not reads_as_init_writes(volume):
        return volume
    capabilities = tuple(
        replace(wanted, access_mode=volume_rows.READER_ONLY)
        if wanted.access_mode == volume_rows.READER_AS_INIT_WRITES
        else wanted
        for wanted in volume.requested_capabilities
    )
    return replace(volume, requested_capabilities=tuple(dict.fromkeys(capabilities)))


def reads_as_init_writes(volume: volume_rows.Volume) -> bool:
    """Whether the volume was given with the mode READER_AS_INIT_WRITES, at the top level or in a capability."""
    if volume.access_mode == volume_rows.READER_AS_INIT_WRITES:
        return True
    for wanted in volume.requested_capabilities:  # noqa: SIM110, any() takes three times as long for one
        if wanted.access_mode == volume_rows.READER_AS_INIT_WRITES:
            return True
    return False


def _asked(volume: volume_rows.Volume) -> volume_rows.TopologyRequest | None:
    """The volume's requested topologies; None if the request is empty."""
    request = volume.requested_topologies
    return request if request is not None and (request.required or request.preferred) else None


def _required(volume: volume_rows.Volume) -> tuple[volume_rows.Topology, ...]:
    return volume.requested_topologies.required if volume.requested_topologies is not None else ()


def _flags(options: volume_rows.MountOptions | None) -> tuple[str, ...]:
    return options.mount_flags if options is not None else ()


def _is_redacted(options: volume_rows.MountOptions | None) -> bool:
    return options is not None and options.mount_flags == (volume_rows.REDACTED,)


def _some(options: volume_rows.MountOptions | None) -> volume_rows.MountOptions | None:
    """The mount options; None if they are empty."""
    return options if options is not None and (options.fs_type or options.mount_flags) else None


def _options(existing: volume_rows.Volume, given: volume_rows.Volume) -> volume_rows.MountOptions | None:
    """Return the given mount options.

    If the flags are the placeholder that reads show, the stored flags take its place.
    """
    options = _some(given.mount_options)
    if options is not None and _is_redacted(options):
        return replace(options, mount_flags=_flags(existing.mount_options))
    return options


def put_volume(
    state: State, given: volume_rows.Volume, command: Registration, *, as_nomad: bool = False
) -> volume_rows.DatedVolume:
    existing = state.volume(given.namespace, given.id)
    row = _row(state, existing, given, command, as_nomad)
    state.put_volume(row, None if existing is None else ())
    return row


def _row(
    state: State, existing: volume_rows.Volume | None, given: volume_rows.Volume, command: Registration, as_nomad: bool
) -> volume_rows.DatedVolume:
    """Return the row to store for a valid volume. `existing` is its present row, if it has one."""
    if as_nomad:
        row = _new(state, given) if existing is None else _merged(state, existing, _plain(given))
        return volume_rows.stated(row, False, None, ()) if isinstance(row, volume_rows.StatedVolume) else row
    empty = command.empty.get((given.namespace, given.id), ())
    kept_empty = tuple(name for name in empty if name in volume_rows.KEPT_EMPTY) if empty else ()
    if existing is None:
        row, top_level, own = _new(state, given), not given.requested_capabilities, None
    else:
        given = _plain(given)
        top_level = has_top_level_modes(existing, given)
        before, given = _prepared(existing, given, command)
        row = _merged(state, before, given)
        own = own_modes(state, existing) if top_level and given.requested_capabilities else None
        if own is not None and not row.in_use:
            row = replace(row, access_mode=own.access_mode, attachment_mode=own.attachment_mode)
    if top_level or kept_empty or isinstance(row, volume_rows.StatedVolume):
        return volume_rows.stated(row, top_level, own, kept_empty)
    return row


def moves_kept_secrets(state: State, given: volume_rows.Volume, empty: tuple[str, ...] = ()) -> bool:
    """Whether a register that keeps the stored secrets also changes the context or the mount flags.

    These fields decide which server gets the secrets, and the caller may not be allowed to know the secrets. `empty`
    names the fields that are given as empty.
    """
    existing = state.volume(given.namespace, given.id)
    if existing is None or not existing.secrets or given.secrets:
        return False
    flags = () if _is_redacted(given.mount_options) else _flags(given.mount_options)
    return ((bool(given.context) or "context" in empty) and given.context != existing.context) or (
        bool(flags) and flags != _flags(existing.mount_options)
    )


@remembering
def _kind(given: tuple[str, str, *_Kind]) -> _Kind:
    """Return the namespace, capabilities, topology request and parameters for a new volume.

    The result is cached, so that similar volumes share these objects.
    """
    access, attachment, namespace, capabilities, request, parameters = given
    modes = volume_rows.Volume("", access_mode=access, attachment_mode=attachment, requested_capabilities=capabilities)
    return namespace, modes_and_capabilities(_plain(modes))[2], request, parameters or NOTHING


def _plugin_of(state: State, volume: volume_rows.Volume) -> Plugin:
    plugin = state.plugin_row(volume.plugin_id)
    if plugin is None:
        raise ValueError("a volume is registered only with a plugin that is there")
    return plugin


def _new(state: State, given: volume_rows.Volume) -> volume_rows.DatedVolume:
    namespace, capabilities, request, parameters = _kind(
        (
            given.access_mode,
            given.attachment_mode,
            given.namespace,
            given.requested_capabilities,
            given.requested_topologies,
            given.parameters,
        )
    )
    plugin = _plugin_of(state, given)
    id, first, index = given.id, capabilities[0], state.index
    # The arguments are positional, in the order of the fields, because so many keyword arguments are slow.
    return volume_rows.DatedVolume(
        id,
        namespace,
        id if given.name == id else given.name,  # An equal name shares the ID's string, to save memory.
        given.external_id,
        plugin.id,
        first.access_mode,
        first.attachment_mode,
        given.topologies or (request.required if request is not None else ()),
        given.mount_options and _some(given.mount_options),
        given.secrets or NOTHING,
        parameters,
        given.context or NOTHING,
        capabilities,
        given.requested_capacity_min,
        given.requested_capacity_max,
        given.capacity,
        given.clone_id,
        given.snapshot_id,
        request,
        plugin.provider,
        plugin.version,
        NOTHING,  # read_claims
        NOTHING,  # write_claims
        NOTHING,  # past_claims
        index,  # create_index
        index,  # modify_index
        index,  # touch_index
        state.stamp,  # create_time
        state.stamp,  # modify_time
    )


def _merged(state: State, existing: volume_rows.Volume, given: volume_rows.Volume) -> volume_rows.DatedVolume:
    """Return the existing volume, updated with the fields of the valid volume `given`."""
    capabilities = modes_and_capabilities(given)[2]
    used = (
        volume_rows.Capability(existing.access_mode, existing.attachment_mode) if existing.in_use else capabilities[0]
    )
    unmoved = given.requested_capacity_min == given.requested_capacity_max == 0
    bounds = existing if unmoved else given
    plugin = _plugin_of(state, given)
    learns_provider = state.has(levels.PROVIDERS_COME_LATER) and not existing.provider
    return replace(
        volume_rows.dated(existing),
        access_mode=used.access_mode,
        attachment_mode=used.attachment_mode,
        # An early release didn't derive topologies from the request, so such a volume gets them now.
        topologies=existing.topologies or _required(existing),
        mount_options=_options(existing, given),
        secrets=given.secrets or NOTHING,
        context=given.context or existing.context,
        requested_capabilities=capabilities,
        requested_capacity_min=bounds.requested_capacity_min,
        requested_capacity_max=bounds.requested_capacity_max,
        capacity=stated_capacity(state, existing, given) or existing.capacity,
        provider=plugin.provider if learns_provider else existing.provider,
        provider_version=plugin.version,
        modify_index=state.index,
        touch_index=state.index,
        modify_time=state.stamp,
    )


# Deregistering.


class DeregisterVolume(Command, frozen=True, tag="deregister-volume"):
    namespace: str
    id: str
    force: bool = False


def check_deregister(state: State, command: DeregisterVolume) -> Refusal | None:
    """With `force`, a volume in use can be removed if all claimants have ended or vanished."""
    if not command.id:
        return Refusal(400, "missing volume ID")
    volume = state.volume(command.namespace, command.id)
    if volume is None:
        return Refusal(404, f"volume not found: {short(command.id)}")
    if not volume.in_use or (command.force and not any(is_alive(state, claim) for claim in claims(volume))):
        return None
    return Refusal(409, f"volume in use: {volume.id}: claimed by {holders(state, volume)}")


def _deregister_volume(state: State, command: DeregisterVolume) -> Refusal | None:
    volume = state.volume(command.namespace, command.id)
    refusal = check_deregister(state, command) or _attached_refusal(state, volume)
    if refusal is not None or volume is None:
        return refusal
    keep_deregistered(state, volume)
    remove_volume(state, volume)
    return None


def _attached_refusal(state: State, volume: volume_rows.Volume | None) -> Refusal | None:
    """Refuse to deregister a volume that a node still has, even with `force`.

    The node needs the volume's secrets to give it up.
    """
    if volume is None:
        return None
    for row in state.attachments.of_volume(volume.plugin_id, volume.external_id):
        if (row.namespace, row.volume_id) == (volume.namespace, volume.id):
            return Refusal(409, f"volume in use: {volume.id}: {claiming.words(row)}")
    return guards.deregister_refusal(state, volume)


def _may_deregister(state: State, rights: Rights, command: DeregisterVolume) -> bool:
    return rights.acl.allows(WRITE_VOLUME, command.namespace)


Declaration(
    DeregisterVolume,
    apply=_deregister_volume,
    level=1,
    may=_may_deregister,
    cause=REQUEST,
    cost=lambda state, command, most: volume_cost(state, command.namespace, command.id),
    names=lambda command: [in_namespace(command.namespace, command.id)],
)
