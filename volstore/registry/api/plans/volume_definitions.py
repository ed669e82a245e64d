"""The definition of a volume, in which equal volumes are spelt alike."""

import json
from collections.abc import Iterable, Mapping
from typing import Any

from volstore.formats.hcl.volume_file import definition
from volstore.protocol.plans import SHARES_DISK, Definition
from volstore.protocol.volume_facts import for_the_api
from volstore.registry.api.volumes.api_names import in_api_names
from volstore.registry.core.facts.values import facts_of
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.state import State
from volstore.registry.core.volumes import labels
from volstore.registry.core.volumes.rows import Volume


def without_empty(values: Mapping[str, Any]) -> Definition:
    return {name: value for name, value in values.items() if value}


def in_order(members: list[Any]) -> list[Any]:
    """Sort a set of capabilities or topologies. Modes for fewer nodes and writers come first, and file systems before
    block devices, because a use that names no mode may get the first capability."""

    def rank(member: dict[str, Any]) -> tuple[int, bool, str]:
        is_device = member.get("AttachmentMode") == "block-device"
        return member.get("AccessMode", "").count("multi"), is_device, json.dumps(member, sort_keys=True)

    return members if len(members) < 2 else list({rank(it): it for it in sorted(members, key=rank)}.values())


def _wrapped(places: Iterable[dict[str, Any]]) -> list[dict[str, Any]]:
    """The API has two spellings of a topology, and HCL has one."""
    return [it if "Segments" in it and not isinstance(it["Segments"], str) else {"Segments": it} for it in places]


def define(volume: Volume, facts: dict[str, str]) -> Definition:
    """The definition with its secrets. The order of preferred topologies and of mount flags means something."""
    fields = in_api_names(volume)
    if labels.FACT in facts:
        fields["Meta"] = labels.of_text(facts[labels.FACT])
    fields["Topologies"] = in_order(_wrapped(fields["Topologies"]))
    if request := fields["RequestedTopologies"]:
        request |= {"Required": in_order(_wrapped(request["Required"])), "Preferred": _wrapped(request["Preferred"])}
    found = definition(fields)
    if capabilities := found.get("RequestedCapabilities"):
        found["RequestedCapabilities"] = in_order(capabilities)
    return found | for_the_api(facts)


def exported(state: State, volume: Volume) -> Definition:
    """The definition of a registered volume. It says that the volume shares its disk if a rebuilt registry would refuse
    the volume otherwise. The only volume in the namespace that owns the disk doesn't say so, and thus comes first."""
    found, disk = define(volume, facts_of(state, volume)), (volume.plugin_id, volume.external_id)
    if volume.external_id and state.sharing_disk(volume, 1):
        is_first = lives.owner(state, *disk) == volume.namespace and len(state.on_disk_in(*disk, volume.namespace)) == 1
        return found if is_first else found | {SHARES_DISK: True}
    return found
