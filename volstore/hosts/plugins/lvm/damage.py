"""The tags that record the repair of a thin pool and what it has lost, and the sentences that name their cures.

A thin pool reads as zeros wherever it has lost a mapping, and gives no error. So these tags lie in LVM's metadata,
where they outlast a reboot and the host's root disk. repair.py sets them.
"""

from volstore.hosts.csi.serving import Refusal
from volstore.hosts.plugins.lvm.group import OWN_TAG, POOL, SNAPSHOT, VOLUME, Group, LogicalVolume, value_in

REPAIR_KEY = "repair"
"""The pool has a tag with this key until a repair has been checked. Its value is the name of the logical volume in
which that repair leaves the old metadata."""
LOST_TAG = f"{OWN_TAG}.lost-blocks"
"""A logical volume has this tag if a repair of the pool may have lost some of its blocks."""
_MOST_NAMED = 3


def repair_command(group_name: str, *accepted: str) -> str:
    return " ".join(("volstore plugin repair-pool", group_name, *(f"--accept-loss {name}" for name in accepted)))


def start_refusal(group: Group, refusal: Refusal) -> Refusal:
    """LVM's reason comes last, because health shortens a long text."""
    cure = f"if its disk works, run `{repair_command(group.name)}` there"
    return Refusal(refusal.code, f"the thin pool doesn't start: {cure} ({refusal.text})")


def why_in_repair(group: Group) -> str:
    """Why the pool must not start, with the cure; "" if it may."""
    if POOL not in group.volumes or not value_in(group.volumes[POOL].tags, REPAIR_KEY):
        return ""
    cure = f"unless it is still running, run `{repair_command(group.name)}` there"
    return f"the repair of the thin pool {group.path(POOL)} hasn't ended: {cure}"


def check_not_in_repair(group: Group) -> None:
    """Raises Refusal."""
    if why := why_in_repair(group):
        raise Refusal("FAILED_PRECONDITION", why)


def has_lost_blocks(volume: LogicalVolume) -> bool:
    return LOST_TAG in volume.tags


def check_no_loss(group: Group, volume: LogicalVolume) -> None:
    """Refuse to read or copy a volume or snapshot whose loss nobody has accepted. Raises Refusal."""
    if has_lost_blocks(volume):
        raise Refusal("FAILED_PRECONDITION", _about_loss(group, [volume.name]))


def why_lost(group: Group) -> str:
    """Name the volumes and snapshots whose loss nobody has accepted, with the cures; "" if there are none."""
    names = [name for kind in (VOLUME, SNAPSHOT) for name, one in group.own(kind).items() if has_lost_blocks(one)]
    return _about_loss(group, names) if names else ""


def _about_loss(group: Group, names: list[str]) -> str:
    named = names[:_MOST_NAMED]
    more = f" and {len(names) - len(named)} more" if names != named else ""
    return (
        f"the repair of the thin pool may have lost blocks of {', '.join(named)}{more}. Restore a backup, or delete "
        "what you don't need, and then empty the bin. To use the data although parts of it may be zeros or old, run "
        f"`{repair_command(group.name, *named)}` there"
    )
