"""A trace is a digest of what people have declared about one subject. A plan holds while its traces stay the same.

Claims, heartbeats and the sizes that drivers report are in no trace, or a busy volume could never be changed.
"""

from hashlib import blake2b
from typing import Any

import msgspec

from volstore.protocol import plans
from volstore.registry.core.claims.access_modes import own_modes
from volstore.registry.core.facts.values import disk_facts, facts_of
from volstore.registry.core.restores.preview_digest import declared_fields
from volstore.registry.core.state import State
from volstore.registry.core.store.rows import Rows

DISK = "disk"
Subject = tuple[str, str, str]
"""A kind or DISK, and two names: a volume's namespace and ID, a disk's plugin and external ID, or else the object's
name and "". All binding rules of an auth method are one subject, with the name of that method."""

_encode = msgspec.msgpack.Encoder(enc_hook=dict, order="deterministic").encode


def trace(state: State, subject: Subject) -> bytes:
    return blake2b(_encode(_said_about(state, *subject)), digest_size=12).digest()


def _said_about(state: State, kind: str, name: str, further: str) -> object:
    if kind == plans.VOLUME:
        volume = state.volume(name, further)
        if volume is None:
            return None
        capacity = 0 if state.attachments.used else volume.capacity
        source = volume.clone_id, volume.snapshot_id
        return declared_fields(volume), source, capacity, own_modes(state, volume), facts_of(state, volume)
    if kind == DISK:
        kept = [(row.id, row.modify_index) for row in state.kept.on_disk(name, further)]
        return list(state.keys_on_disk(name, further)), kept, disk_facts(state.lifecycle.disks.get((name, further)))
    if kind == plans.PLUGIN:
        plugin = state.plugin(name)
        return plugin and plugin.is_registered
    if kind == plans.BINDING_RULE:
        return sorted((row.id, row.modify_index) for row in state.access.rules if row.method == name)
    if kind == plans.ROLE:
        role = state.access.role_named(name)
        return role and (role.id, role.modify_index)
    tables: dict[str, Rows[Any]] = {
        plans.NAMESPACE: state.namespace_rows,
        plans.CLASS: state.classes,
        plans.POLICY: state.access.policies,
        plans.AUTH_METHOD: state.access.methods,
    }
    row = tables[kind].get(name) if kind in tables else None
    return row and (row.create_index, row.modify_index)
