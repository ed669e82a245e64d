"""Words what the checks of the copies have found, each with its cure: bad sectors, differences and failed resyncs."""

import shlex
from collections.abc import Iterator

from volstore.common.text import bytes_text
from volstore.protocol.copy_checks import BadArea
from volstore.protocol.replicas import Copy, name_ending
from volstore.registry.core.lifecycle.disks.lives import volume_on
from volstore.registry.core.nodes.naming import host_name, node_argument
from volstore.registry.core.replicas import access, checks
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.state import State
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.problem import IN_TEXT, PROBLEM, Problem, declare, label
from volstore.registry.health.replicas import cures

UNREADABLE = declare("copy-unreadable", PROBLEM, "A part of a copy can't be read.", IN_TEXT)
DIFFERENT = declare("copies-differ", PROBLEM, "Two current copies have different data.", IN_TEXT)
NOT_COMPARED = declare("comparison-failed", PROBLEM, "The copies couldn't be compared.", IN_TEXT)


def of_all(state: State) -> Iterator[Problem]:
    for row in state.replicas.checks:
        has_findings = row.differing or row.failure or any(check.bad_area for check in row.copies.values())
        if has_findings and (volume := volume_on(state, *row.key)) is not None:
            yield from of_one(state, volume)


def of_one(state: State, volume: Volume) -> Iterator[Problem]:
    row = state.replicas.of(volume)
    if row is None or (found := state.replicas.checks.get(row.key)) is None:
        return
    key = volume.namespace, volume.id
    for copy in row.pair.copies:
        if (area := state.replicas.check(row, copy).bad_area) is not None:
            text = (
                f"the disk of {host_name(state, copy.node_id)} can't read its copy of volume {label(key)}, at byte "
                f"{area.offset} of {area.device}. {_cure_of_bad_area(state, row, volume, copy, area)}"
            )
            yield Problem(UNREADABLE, text, copy.node_id, "", *key)
    if size := checks.differing(row, found):
        ways = (
            f"To keep the data of {host_name(state, kept.node_id)}, {_renewing(state, row, volume, old)}"
            for kept, old in (row.pair.copies, row.pair.copies[::-1])
        )
        text = (
            f"the copies of volume {label(key)} differ in at least {bytes_text(size)}. Only the service's own check of "
            "its data can tell which copy is right. The next resync overwrites one version, so each host saves its "
            f'own: see "Comparisons and bad sectors" in docs/setups/copies.md. {". ".join(ways)}'
        )
        yield Problem(DIFFERENT, text, "", "", *key)
    if found.failure:
        again = f"They are compared again within a day, or with {cures.command(state, volume, 'copy compare')}"
        text = f"the copies of volume {label(key)} couldn't be compared: {found.failure}. {again}"
        yield Problem(NOT_COMPARED, text, "", "", *key)


def _renewing(state: State, row: ReplicatedDisk, volume: Volume, old: Copy) -> str:
    here, there = (node_argument(state, copy.node_id) for copy in row.pair.sides(old.node_id))
    renew = f"run {cures.command(state, volume, 'copy replace', here, here)}"
    if row.pair.owner != old.id:
        return renew
    return f"stop what uses the volume or move its service with {cures.moving(volume, there)}, and then {renew}"


def _cure_of_bad_area(state: State, row: ReplicatedDisk, volume: Volume, own: Copy, area: BadArea) -> str:
    _, other = row.pair.sides(own.node_id)
    is_alone = bool(access.weakness(state, row, other))
    if state.replicas.check(row, other).bad_area is not None:
        if not is_alone and (own.id != (row.pair.owner or row.pair.copies[0].id) or access.weakness(state, row, own)):
            return "Cure the other copy first"
    elif not (is_alone and (state.replicas.check(row, own).disk_failed or access.absence(state, other))):
        when = "Once the other copy is current" if is_alone else "To rewrite this copy"
        return f"{when}, {_renewing(state, row, volume, own)}. If that disk has further errors, replace it"
    lead = "If the other copy is lost for good," if access.absence(state, other) else _saving(state, other, area)
    words = "blkdiscard", "--force", f"--offset={area.offset}", f"--length={area.length}", "--", area.device
    return (
        f"{lead} restore a backup, or replace {bytes_text(area.length)} of the volume's data by "
        f"zeros, which damages the files there: run `{shlex.join(words)}` on {host_name(state, own.node_id)}. That "
        "host notices the change within two minutes"
    )


def _saving(state: State, other: Copy, area: BadArea) -> str:
    """The other copy usually has the part intact, and the resync would carry the zeros there."""
    ending = name_ending(other.id)
    words = (
        f"dd if=$(echo /dev/mapper/*-volstore_copy_*_{ending}) of=/root/volstore-{ending}-{area.offset} "
        f"bs={area.length} skip={area.offset} count=1 iflag=direct,skip_bytes"
    )
    return (
        "No other copy is whole, but the other host may still have that part, perhaps in an older state: first save it "
        f'with `{words}` on {host_name(state, other.node_id)}. To use those bytes, see "Comparisons and bad sectors" '
        "in docs/setups/copies.md. Otherwise"
    )


def about_failed_resyncs(state: State, row: ReplicatedDisk, target: Copy, renew: str) -> str:
    """Say why the copy doesn't catch up, and what helps. Return "" if no resync to it has failed. `renew` is the
    command that makes the copy again."""
    _, source = row.pair.sides(target.node_id)
    sent, received = state.replicas.check(row, source), state.replicas.check(row, target)
    here, there = host_name(state, target.node_id), host_name(state, source.node_id)
    if sent.disk_failed and sent.bad_area is not None:
        return f"the copy on {here} can't catch up until the disk of {there} can read all of the other copy"
    if not sent.failed_resyncs:
        return ""
    failed = f"the copy on {here} has failed to catch up{' several times' if sent.failed_resyncs > 1 else ''}, because"
    if sent.disk_failed:
        return f"{failed} the disk of {there} gave errors. That host reads its whole copy before it tries again"
    link = f"the link between {host_name(state, source.node_id)} and {host_name(state, target.node_id)}"
    if received.disk_failed:
        why = f"the disk of {here} gave errors or was full. Check that disk; if it has a bad sector, run {renew}"
    elif sent.stalled:
        why = f"the transfer stopped advancing. Check both hosts' disks, and {link}"
    else:
        why = f"{link} broke. Unless a host was restarted, check that link, and that its MTU is the same everywhere"
    again = f"to try at once, run `systemctl restart volstore-node` on {there}"
    return f"{failed} {why}. The pauses between the tries grow to ten minutes; {again}"
