"""Registration as in today's Nomad: an existing volume keeps the fields that aren't given.

Registering an existing volume changes only the given fields. Fields that identify or create the storage can't change.
Secrets and context can, even while the volume is in use, so that users can rotate them. The texts are those of today's
Nomad, with words that keep Terraform's provider from repeating hopeless requests (rules.py).

The Volumes API page gives a volume with top-level modes, not with capabilities. Since level 9 such a volume shows these
modes, and while it is unused it takes every field that is given, but for its disk and its plugin.
"""

from __future__ import annotations

from collections.abc import Callable
from operator import attrgetter
from typing import Any

from msgspec.structs import replace

from volstore.core.claims.access_modes import own_modes
from volstore.core.claims.holders import holders
from volstore.core.commands import MergeVolumes, PutVolumes, UpdateVolumes
from volstore.core.model import (
    ACCESS_MODES_TODAY,
    KEPT_EMPTY,
    NOTHING,
    READER_AS_INIT_WRITES,
    READER_ONLY,
    Capability,
    DatedVolume,
    Key,
    MountOptions,
    Plugin,
    StatedVolume,
    Topology,
    TopologyRequest,
    Volume,
    dated,
    is_top_level,
    shown_modes,
    stated,
)
from volstore.core.rules import Refusal, bytes_refusal, modes_and_capabilities, quoted, shape_refusal, short
from volstore.core.state import State
from volstore.core.store.interning import remembering

REDACTED = "[REDACTED]"
"""Shown by reads instead of the mount flags."""
RETAKEN = ("name", "clone_id", "snapshot_id", "parameters", "topologies", "requested_topologies")
"""Fields that change only in an unused volume that is given with top-level modes."""
CLEARED = ("context", "parameters", "topologies")
"""Fields that such a volume loses if they are given as empty."""
_NO_IDS = (".", "..")
_UNITS = ("B", "kB", "MB", "GB", "TB", "PB", "EB")
_identifying = attrgetter("name", "external_id", "clone_id", "snapshot_id", "plugin_id", "parameters")
_Kind = tuple[str, tuple[Capability, ...], TopologyRequest | None, dict[str, str]]


def merge_form_refusal(volume: Volume, *, as_nomad: bool = False) -> str | None:
    """The refusal of a volume that is malformed in any state (without its computed fields). `as_nomad`: also of what
    today's Nomad alone refuses, as before level 9."""
    refusal = shape_refusal(volume, ACCESS_MODES_TODAY)
    if refusal is not None:
        return refusal
    if volume.id in _NO_IDS:
        return f"validation: volume id {quoted(volume.id)} can't be read back: in a path it is a step, and no name"
    if as_nomad and volume.clone_id and volume.snapshot_id:
        return "validation: only one of snapshot_id and clone_id is allowed"
    checks_request = as_nomad or volume.requested_capabilities
    return _capacity_refusal(volume) or (_request_refusal(volume.requested_topologies) if checks_request else None)


def _capacity_refusal(volume: Volume) -> str | None:
    """A maximum of 0 means none."""
    low, high = volume.requested_capacity_min, volume.requested_capacity_max
    if low >= 0 and (low <= high or high == 0) and volume.capacity >= 0:
        return None
    refusal = bytes_refusal(volume)
    if refusal is None:
        refusal = f"validation: max requested capacity ({size(high)}) less than or equal to min ({size(low)})"
    return refusal


def _request_refusal(request: TopologyRequest | None) -> str | None:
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
    """Bytes in readable units, powers of 1000 (`5 GB`, `1.5 TB`)."""
    power = (len(str(number)) - 1) // 3
    whole, tenth = divmod(number * 10 // 1000**power, 10)
    return f"{whole}.{tenth} {_UNITS[power]}" if tenth and whole < 10 else f"{whole} {_UNITS[power]}"


def check_merge(state: State, command: MergeVolumes) -> Refusal | None:
    """Check first each volume's form and plugin, then each volume against the existing one. Returns the first
    refusal."""
    if not command.volumes:
        return Refusal(400, "missing volume definition")
    seen: set[Key] = set()
    plugin_id = namespace = None  # the last ones that were found
    put = command if isinstance(command, PutVolumes) else None
    for volume in command.volumes:
        form = merge_form_refusal(volume, as_nomad=put is None)
        if form is not None:
            return Refusal(400, form)
        key = volume.namespace, volume.id
        if key in seen:
            return Refusal(400, f"validation: volume id {quoted(volume.id)} is given twice")
        seen.add(key)
        if volume.plugin_id != plugin_id and state.plugin(plugin_id := volume.plugin_id) is None:
            # Repeating may help here: plugins appear when nodes start.
            return Refusal(400, f"no CSI plugin named: {short(volume.plugin_id)} could be found")
    for volume in command.volumes:
        if volume.namespace != namespace and state.namespace(namespace := volume.namespace) is None:
            return Refusal(
                400,
                f"volume {volume.id} is in nonexistent namespace {short(volume.namespace)}: "
                "validation: a volume is registered in a namespace that exists",
            )
        existing = state.volume(volume.namespace, volume.id)
        if existing is not None:
            if put is not None and put.if_exists:
                return _exists(volume, put.if_exists)
            given = _plain(volume)
            if put is not None:
                existing, given = _prepared(existing, given, put)
            refusal = _change_refusal(state, existing, given)
            if refusal is not None:
                return refusal
        elif _is_redacted(volume.mount_options):
            return Refusal(400, f"validation: {_REDACTED_FLAGS}")
    return None


def _exists(volume: Volume, status: int) -> Refusal:
    why = "this request may only create volumes" if status == 412 else "this server has strict_register on"
    return Refusal(status, f"volume {volume.id} already exists in namespace {short(volume.namespace)}, and {why}")


def has_top_level_modes(existing: Volume | None, given: Volume) -> bool:
    """Whether the given top-level modes count: if there are no capabilities, and in a read of a volume with such modes
    that is sent back."""
    return not given.requested_capabilities or (
        existing is not None
        and bool(given.access_mode and given.attachment_mode)
        and is_top_level(existing)
        and given.requested_capabilities == existing.requested_capabilities
    )


def _prepared(existing: Volume, given: Volume, command: PutVolumes) -> tuple[Volume, Volume]:
    """Both volumes, so that today's Nomad's rules have the effect of level 9 on them."""
    if command.keep_secrets and not given.secrets:
        given = replace(given, secrets=existing.secrets)
    if not has_top_level_modes(existing, given):
        return existing, given
    if (given.access_mode, given.attachment_mode) != shown_modes(existing):
        given = replace(given, requested_capabilities=())  # the modes were changed, and replace them
    if existing.in_use:
        return existing, given
    taken: dict[str, Any] = {name: getattr(given, name) for name in RETAKEN if getattr(given, name)}
    for name in command.empty.get((given.namespace, given.id), ()):
        if name in CLEARED:
            taken[name] = () if name == "topologies" else NOTHING
    if "requested_topologies" in taken and existing.topologies == _required(existing):
        taken.setdefault("topologies", ())  # they follow the request
    if given.requested_capacity_min or given.requested_capacity_max:
        taken |= {name: getattr(given, name) for name in ("requested_capacity_min", "requested_capacity_max")}
    existing = replace(existing, **taken)
    return existing, replace(given, requested_topologies=existing.requested_topologies)


_REDACTED_FLAGS = (
    f'MountOptions.MountFlags ["{REDACTED}"] is what a read shows instead of them: give the flags themselves'
)


def _change_refusal(state: State, existing: Volume, given: Volume) -> Refusal | None:
    """The refusal of a change to a registered volume, with all its reasons."""
    against = _identity(existing, given)
    plugin = state.plugin(given.plugin_id)
    if plugin is not None and not against and plugin.provider != existing.provider:
        against.append(
            f"volume identity cannot be updated: {existing.id}: its provider was {quoted(existing.provider)} and is "
            f"{quoted(plugin.provider)}; deregister the volume first"
        )
    if existing.in_use:
        capabilities = modes_and_capabilities(given)[2]
        used = Capability(existing.access_mode, existing.attachment_mode)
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
    current, high = given.capacity or existing.capacity, given.requested_capacity_max
    moved = (given.requested_capacity_min, high) != (existing.requested_capacity_min, existing.requested_capacity_max)
    if moved and 0 < high < current:
        against.append(f"max requested capacity ({size(high)}) less than or equal to current ({size(current)})")
    if not against:
        return None
    text = f"volume exists: {existing.id}: cannot be updated so: unable to update volume: {', '.join(against)}"
    return Refusal(409, f"{text}: claimed by {holders(state, existing)}" if existing.in_use else text)


def _identity(existing: Volume, given: Volume) -> list[str]:
    """Check the fields that identify or create the storage. An absent one stays the same, except the plugin."""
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


def _plain(volume: Volume) -> Volume:
    """The volume with Nomad 1.1's own mode replaced by one of CSI."""
    if volume.access_mode == READER_AS_INIT_WRITES:
        volume = replace(volume, access_mode=READER_ONLY)
    if not reads_as_init_writes(volume):
        return volume
    capabilities = tuple(
        replace(wanted, access_mode=READER_ONLY) if wanted.access_mode == READER_AS_INIT_WRITES else wanted
        for wanted in volume.requested_capabilities
    )
    return replace(volume, requested_capabilities=tuple(dict.fromkeys(capabilities)))


def reads_as_init_writes(volume: Volume) -> bool:
    """Whether the volume was given with a mode that is read as another one."""
    if volume.access_mode == READER_AS_INIT_WRITES:
        return True
    for wanted in volume.requested_capabilities:  # noqa: SIM110, any() takes three times as long for one
        if wanted.access_mode == READER_AS_INIT_WRITES:
            return True
    return False


def _asked(volume: Volume) -> TopologyRequest | None:
    """The volume's requested topologies; None if the request is empty."""
    request = volume.requested_topologies
    return request if request is not None and (request.required or request.preferred) else None


def _required(volume: Volume) -> tuple[Topology, ...]:
    return volume.requested_topologies.required if volume.requested_topologies is not None else ()


def _flags(options: MountOptions | None) -> tuple[str, ...]:
    return options.mount_flags if options is not None else ()


def _is_redacted(options: MountOptions | None) -> bool:
    return options is not None and options.mount_flags == (REDACTED,)


def _some(options: MountOptions | None) -> MountOptions | None:
    """The mount options; None if they are empty."""
    return options if options is not None and (options.fs_type or options.mount_flags) else None


def _options(existing: Volume, given: Volume) -> MountOptions | None:
    """The given options. Flags that came redacted, as a read shows them, are replaced by the present ones."""
    options = _some(given.mount_options)
    if options is not None and _is_redacted(options):
        return replace(options, mount_flags=_flags(existing.mount_options))
    return options


def _merge_volumes(state: State, command: MergeVolumes) -> Refusal | None:
    refusal = check_merge(state, command)
    if refusal is not None:
        return refusal
    volumes = command.volumes
    if len(volumes) > 1 and not any(state.volume(given.namespace, given.id) for given in volumes):
        rows = [_row(state, None, given, command) for given in volumes]
        state.add_volumes(rows)
    else:
        rows = [_put(state, given, command) for given in volumes]
    for row in rows if state.attachments.rows.rows else ():
        for attachment in state.attachments.of_volume(row.plugin_id, row.external_id):
            state.attachments.touch(attachment.node_id, state.index)  # its secrets may have changed
    return None


def _put(state: State, given: Volume, command: MergeVolumes) -> DatedVolume:
    existing = state.volume(given.namespace, given.id)
    row = _row(state, existing, given, command)
    state.put_volume(row, None if existing is None else ())
    return row


def _row(state: State, existing: Volume | None, given: Volume, command: MergeVolumes) -> DatedVolume:
    """The row of a valid volume."""
    if not isinstance(command, PutVolumes):
        row = _new(state, given) if existing is None else _merged(state, existing, _plain(given))
        return stated(row, False, None, ()) if isinstance(row, StatedVolume) else row
    empty = command.empty.get((given.namespace, given.id), ())
    kept_empty = tuple(name for name in empty if name in KEPT_EMPTY) if empty else ()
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
    if top_level or kept_empty or isinstance(row, StatedVolume):
        return stated(row, top_level, own, kept_empty)
    return row


def _update_volumes(state: State, command: UpdateVolumes) -> Refusal | None:
    def keeping(given: Volume) -> Volume:
        existing = state.volume(given.namespace, given.id)
        return given if given.secrets or existing is None else replace(given, secrets=existing.secrets)

    return _merge_volumes(state, MergeVolumes(tuple(keeping(volume) for volume in command.volumes)))


def moves_kept_secrets(state: State, given: Volume, empty: tuple[str, ...] = ()) -> bool:
    """Whether a register would use kept secrets in a new way, for example at another server: context and mount flags
    determine that. The caller may not know these secrets. `empty`: the fields that are given as empty."""
    existing = state.volume(given.namespace, given.id)
    if existing is None or not existing.secrets or given.secrets:
        return False
    flags = () if _is_redacted(given.mount_options) else _flags(given.mount_options)
    return ((bool(given.context) or "context" in empty) and given.context != existing.context) or (
        bool(flags) and flags != _flags(existing.mount_options)
    )


@remembering
def _kind(given: tuple[str, str, *_Kind]) -> _Kind:
    """The values that new volumes share, from their two modes and these values as given."""
    access, attachment, namespace, capabilities, request, parameters = given
    modes = Volume("", access_mode=access, attachment_mode=attachment, requested_capabilities=capabilities)
    return namespace, modes_and_capabilities(_plain(modes))[2], request, parameters or NOTHING


def _plugin_of(state: State, volume: Volume) -> Plugin:
    plugin = state.plugin_row(volume.plugin_id)
    if plugin is None:
        raise ValueError("a volume is registered only with a plugin that is there")
    return plugin


def _new(state: State, given: Volume) -> DatedVolume:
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
    # Arguments by position, in the order of the fields: so many by name are slow.
    return DatedVolume(
        id,
        namespace,
        id if given.name == id else given.name,  # one object for both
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


def _merged(state: State, existing: Volume, given: Volume) -> DatedVolume:
    """The existing volume with the given, valid fields."""
    capabilities = modes_and_capabilities(given)[2]
    used = Capability(existing.access_mode, existing.attachment_mode) if existing.in_use else capabilities[0]
    unmoved = given.requested_capacity_min == given.requested_capacity_max == 0
    bounds = existing if unmoved else given
    return replace(
        dated(existing),
        access_mode=used.access_mode,
        attachment_mode=used.attachment_mode,
        # A volume registered before requested topologies counted gets those that it requested then.
        topologies=existing.topologies or _required(existing),
        mount_options=_options(existing, given),
        secrets=given.secrets or NOTHING,
        context=given.context or existing.context,
        requested_capabilities=capabilities,
        requested_capacity_min=bounds.requested_capacity_min,
        requested_capacity_max=bounds.requested_capacity_max,
        capacity=given.capacity or existing.capacity,
        provider_version=_plugin_of(state, given).version,
        modify_index=state.index,
        touch_index=state.index,
        modify_time=state.stamp,
    )


APPLIERS: dict[type, Callable[[State, Any], Refusal | None]] = {
    MergeVolumes: _merge_volumes,
    UpdateVolumes: _update_volumes,
    PutVolumes: _merge_volumes,
}
