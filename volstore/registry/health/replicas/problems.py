"""Words the problems of replicated volumes, each with its cure.

One dead host or disk takes a copy from many volumes. So the volumes whose problems would read alike share a single
problem, which has the commands for the first few of them.
"""

from collections import Counter
from collections.abc import Iterator, Sequence
from typing import NamedTuple

from volstore.common.text import command_line
from volstore.protocol import replicas
from volstore.protocol.volume_users import listed
from volstore.registry.core.lifecycle.disks.lives import volume_on
from volstore.registry.core.nodes.naming import host_name, node_argument
from volstore.registry.core.replicas import access, condition, doubt, placement, tunnel
from volstore.registry.core.replicas.condition import BAD_DISK, CATCHING_UP, CURRENT, Condition
from volstore.registry.core.replicas.rows import ReplicatedDisk
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.volume_backups import catalogue
from volstore.registry.core.volumes.rows import Volume, dated
from volstore.registry.health.problem import IN_TEXT, NOTICE, PROBLEM, Problem, declare, label
from volstore.registry.health.replicas import check_problems, cures, sick_hosts
from volstore.registry.health.replicas.reasons import reason_of, short_reason_of
from volstore.registry.health.replicas.tunnel_problems import is_moving
from volstore.registry.health.wording import for_people

ONE_COPY = declare("one-good-copy", PROBLEM, "A replicated volume has only one current copy.", IN_TEXT)
NO_COPY = declare("no-usable-copy", PROBLEM, "No copy of a replicated volume can be used.", IN_TEXT)
COPIES_IN_DOUBT = declare("copies-in-doubt", PROBLEM, "After a restore, it isn't known which copy is newer.", IN_TEXT)
VOLUME_FROZEN = declare("volume-frozen", PROBLEM, "A replicated volume holds all reads and writes.", IN_TEXT)
SPLIT_BRAIN = declare("split-brain", PROBLEM, "Each copy has writes that the other lacks.", IN_TEXT)
NEEDS_RESET = declare("copy-needs-reset", PROBLEM, "A copy's host must be reset.", IN_TEXT)
COPY_STUCK = declare("copy-stuck", PROBLEM, "A host can't make a change to its copy.", IN_TEXT)
COPY_LEFT_OVER = declare(
    "copy-left-over", NOTICE, "A host has copies that the registry doesn't list.", IN_TEXT, is_warning=True
)
UNLIKE_HOSTS = declare("unlike-hosts", PROBLEM, "The hosts of a replicated volume don't suit each other.", IN_TEXT)
UNUSABLE = (NO_COPY, COPIES_IN_DOUBT, VOLUME_FROZEN, SPLIT_BRAIN)
"""A volume has at most one problem of these kinds, and can't be relied on while it does."""
NEW_SECONDS = 120
"""How long the copies of a new volume may take to find each other before that is a problem."""
_MOST_COMMANDS = 3

_VERDICTS = {
    ONE_COPY: "only one good copy",
    NO_COPY: "no usable copy",
    COPIES_IN_DOUBT: "copies in doubt",
    VOLUME_FROZEN: "frozen",
    SPLIT_BRAIN: "a split brain",
    NEEDS_RESET: "a frozen mount that only a reset can end",
    COPY_STUCK: "a copy that is stuck",
}
"""Each of these follows "volume db1 has"."""


class _Trouble(NamedTuple):
    kind: str
    node_id: str
    why: str

    @property
    def subject(self) -> str:
        """The problem keeps its identity while volumes join it and leave it."""
        return self.node_id or "both-copies"


def of_all(state: State, now: int) -> Iterator[Problem]:
    """Yield the problems of all replicated disks. `now` is a date, in nanoseconds since 1970."""
    alike: dict[_Trouble, list[tuple[_Wording, int]]] = {}
    for disk in _troubled(state, now):
        for position, shared in enumerate(disk.troubles()):
            alike.setdefault(shared, []).append((disk, position))
    for shared, members in sorted(alike.items()):
        first, position = members[0]
        if len(members) == 1:
            yield list(of_one(state, first.volume, now))[position]
        else:
            disks = sorted((disk for disk, _ in members), key=lambda disk: disk.name)
            names, group = listed([disk.name for disk in disks]), [disk.volume for disk in disks]
            for_all = _Wording(state, first.row, first.volume, is_one_of_many=True, group=group)
            why = list(for_all.troubles())[position].why
            text = f"{len(members)} volumes ({names}) have {_VERDICTS[shared.kind]}: {why}"
            yield Problem(shared.kind, text, shared.node_id, subject=shared.subject, number=len(members))
    yield from _left_over(state)
    yield from _on_unlike_hosts(state)


def of_one(state: State, volume: Volume, now: int) -> Iterator[Problem]:
    row = state.replicas.of(volume)
    if row is not None and not (is_being_made(state, row, volume, now) or is_moving(state, row, now)):
        disk = _Wording(state, row, volume)
        yield from map(disk.problem, disk.troubles())


def volumes_by_kind(state: State, now: int) -> Counter[str]:
    """Count the volumes that have each kind of problem."""
    return Counter(kind for disk in _troubled(state, now) for kind in {trouble.kind for trouble in disk.troubles()})


def is_being_made(state: State, row: ReplicatedDisk, volume: Volume, now: int) -> bool:
    """Whether the disk is new and empty, and its hosts are merely starting its copies."""
    usual = ("", condition.STARTING, condition.UNCONNECTED, condition.WAITING)
    is_new = row.pair.blank and abs(now - dated(volume).create_time) < NEW_SECONDS * 10**9
    return is_new and all(one.cause in usual for one in condition.conditions(state, row))


def _troubled(state: State, now: int) -> Iterator[_Wording]:
    for row in state.replicas:
        if any(one.state != CURRENT or one.cause for one in condition.conditions(state, row)):
            volume = volume_on(state, *row.key)
            if volume is not None and not (is_being_made(state, row, volume, now) or is_moving(state, row, now)):
                yield _Wording(state, row, volume, is_one_of_many=True)


def _on_unlike_hosts(state: State) -> Iterator[Problem]:
    """Release 0.4.0 made such pairs, and a host may get another address or disk later."""
    by_hosts: dict[tuple[str, ...], list[ReplicatedDisk]] = {}
    for row in state.replicas:
        by_hosts.setdefault((row.plugin_id, *sorted(copy.node_id for copy in row.pair.copies)), []).append(row)
    for (plugin_id, first, second), rows in sorted(by_hosts.items()):
        if why := for_people(state, placement.mismatch(state, plugin_id, first, second)):
            named = {label((one.namespace, one.id)): (row, one) for row in rows if (one := volume_on(state, *row.key))}
            if names := sorted(named):
                moves = _joined([_move_of_unlike(state, *named[name]) for name in names[:_MOST_COMMANDS]], len(names))
                text = f"a failover of {listed(names)} may not work: {why}. To move a copy to a suitable host, run"
                yield Problem(UNLIKE_HOSTS, f"{text} {moves}", subject=f"{first} {second}")


def _move_of_unlike(state: State, row: ReplicatedDisk, volume: Volume) -> str:
    """The copy that stays must suit a third host. If both do or neither does, the holder's copy stays."""
    need, hosts = placement.Need(row.plugin_id, volume.namespace, row.size), [copy.node_id for copy in row.pair.copies]

    def should_stay(copy: replicas.Copy) -> tuple[bool, bool]:
        third = placement.choose(state, need, 1, but=hosts, peer=copy.node_id)
        return not isinstance(third, Refusal), copy.id == row.pair.owner

    return cures.command(
        state, volume, "copy replace", node_argument(state, min(row.pair.copies, key=should_stay).node_id)
    )


def _joined(commands: Sequence[str], volumes: int) -> str:
    return " and ".join(commands) + (" (and likewise for the other volumes)" if volumes > len(commands) else "")


def _left_over(state: State) -> Iterator[Problem]:
    known = {copy.id for row in state.replicas for copy in row.pair.copies} | state.replicas.retired.rows.keys()
    for report in state.replicas.reports:
        unlisted = [seen for seen in report.copies.values() if seen.fault == replicas.UNLISTED]
        if disks := sorted(seen.external_id for seen in unlisted if seen.copy_id not in known):
            text = (
                f"node {host_name(state, report.node_id)} has copies that the registry doesn't list, of "
                f"{listed(disks)}, and leaves them as they are. To get their volumes back, restore a registry backup "
                "that has them. To free their room, remove their logical volumes there with lvremove, after a reboot "
                "if they are in use"
            )
            yield Problem(COPY_LEFT_OVER, text, report.node_id)


class _Wording:
    """The sentences about one disk. With `is_one_of_many`, they leave out what differs from volume to volume, and
    their commands are for the volumes of `group`."""

    def __init__(
        self,
        state: State,
        row: ReplicatedDisk,
        volume: Volume,
        *,
        is_one_of_many: bool = False,
        group: Sequence[Volume] = (),
    ) -> None:
        self._group = group if is_one_of_many else [volume]
        self._state, self.row, self.volume, self._is_one_of_many = state, row, volume, is_one_of_many
        self._key = volume.namespace, volume.id
        self._kept = [] if state.first_on_disk(*row.key) is not None else state.kept.on_disk(*row.key)
        # The worse copy comes first.
        self._copies = sorted(
            condition.conditions(state, row),
            key=lambda one: (one.is_good, one.state == CURRENT, not one.is_lost, _rank(one)),
        )

    @property
    def name(self) -> str:
        return label(self._key) + "".join(" in the bin" if kept.in_bin else " (kept)" for kept in self._kept[:1])

    def problem(self, trouble: _Trouble) -> Problem:
        text = f"volume {self.name} has {_VERDICTS[trouble.kind]}: {trouble.why}"
        return Problem(trouble.kind, text, trouble.node_id, "", *self._key, trouble.subject)

    def troubles(self) -> Iterator[_Trouble]:
        worse, better = self._copies
        if worse.cause == better.cause == condition.REMOVED:
            # Nothing could be done for a disk in the bin, as after the restore. It goes when its time is over.
            if not any(kept.in_bin for kept in self._kept):
                yield _Trouble(NO_COPY, "", f"both of its hosts have left the cluster. {self._without_hosts()}")
        elif doubt.doubted_since(self._state, self.row):
            yield self._in_doubt()
        elif replicas.SPLIT_BRAIN in (worse.cause, better.cause):
            yield _Trouble(SPLIT_BRAIN, "", self._split_brain())
        elif access.lacks_source(self._state, self.row):
            yield _Trouble(NO_COPY, "", self._went_back())
        elif not better.is_good:
            yield from self._without_good_copy(worse, better)
        else:
            if worse.cause == replicas.NEEDS_RESET:
                yield _Trouble(NEEDS_RESET, worse.node_id, self._about(worse))
            elif worse.state != CURRENT:
                why = self._about(worse) + self._without_disk(worse) + self._replacing(worse, better)
                if not worse.holds and self._is_used_without_disk(worse):  # The unmount may need a disk that is dead.
                    why += sick_hosts.switching_off(self._state, worse.node_id)
                yield _Trouble(ONE_COPY, worse.node_id, why)
            yield from self._of_current_copies()

    def _of_current_copies(self) -> Iterator[_Trouble]:
        for one in self._copies:
            host = self._host(one)
            if one.state == CURRENT and one.seen is not None and one.seen.frozen:
                why = f"{host} holds all reads and writes until it reaches the other copy, or may go on alone"
                yield _Trouble(VOLUME_FROZEN, one.node_id, f"{why}. If that lasts, {_see_log(host)}")
            if one.state == CURRENT and one.cause == replicas.STUCK:
                yield _Trouble(COPY_STUCK, one.node_id, f"{reason_of(one)}; {_see_log(host)}")

    def _in_doubt(self) -> _Trouble:
        nodes = doubt.silent_nodes(self._state, self.row)
        silent, other = sorted(self._copies, key=lambda one: one.node_id not in nodes)
        why = (
            f"the registry was restored or recovered, and {self._host(silent)} hasn't said yet which copy is newer. "
            "Until it does, there is no new mount and no failover"
        )
        if silent.cause == condition.REMOVED:
            why += ". That host has left the cluster"
        elif silent.cause != condition.HOST_DOWN:
            why += f". If that lasts, {_see_log(self._host(silent))}"
        return _Trouble(COPIES_IN_DOUBT, silent.node_id, why + self._using(other, silent))

    def _without_hosts(self) -> str:
        if self._kept:
            return f"Its backups may still have the data. Give the disk up with {self._command('bin empty --kept')}"
        first = cures.before_new_copies(self._state, self.row, self.volume, 2)
        former = self._former_copies()
        return f"To restore its last backup, {first}run {self._reverting()}" + (former and f". But {former}")

    def _reverting(self) -> str:
        """The backup is named in full, because the volume's ID may also fit the backups of a lost cluster."""
        commands = []
        for volume in self._group[:_MOST_COMMANDS]:
            backup = catalogue.last_with_files(self._state, volume) or volume.id
            commands.append(cures.command(self._state, volume, "revert", **{"from-backup": backup}))
        return _joined(commands, len(self._group))

    def _split_brain(self) -> str:
        hosts = " and ".join(sorted(map(self._host, self._copies)))
        uses = " or ".join(
            sorted(self._command("copy use", node_argument(self._state, one.node_id)) for one in self._copies)
        )
        return (
            f"the copies on {hosts} each have writes that the other lacks. Stop what uses the volume, and choose the "
            f"copy that stays with {uses}, which first says what would be lost"
        )

    def _went_back(self) -> str:
        hosts = sorted(node_argument(self._state, one.node_id) for one in self._copies if one.is_whole)
        uses = " or ".join(self._command("copy use", host) for host in hosts or ["HOST"])
        return (
            "one copy went back in time, as when a host is restored from an image, or has lost blocks in the repair of "
            "its pool, and the other lacks writes too. Restore a backup, or go on with older or damaged data by "
            f"{uses}, which first says what would be lost"
        )

    def _without_good_copy(self, worse: Condition, better: Condition) -> Iterator[_Trouble]:
        if worse.state == better.state == CATCHING_UP:
            yield _Trouble(NO_COPY, "", "the copies have met, and are finding out which is newer. That ends by itself")
            return
        why = self._about(worse)
        if cures.cure_of(self._state, self.row, worse, better) == cures.REPLACE:
            why += f". The volume is still empty{self._replacing(worse, better)}"
        elif better.cause == condition.WAITING and self.row.pair.chosen == better.copy.id:
            why += f". The copy on {self._host(better)} was chosen, and is about to go on alone"
        elif better.cause == condition.WAITING:
            lack = "may lack writes" if better.is_whole else "is incomplete"
            why += f". The copy on {self._host(better)} {lack}, and waits for it{self._using(better, worse)}"
        elif (worse.cause, better.cause) != (condition.UNCONNECTED,) * 2:
            why += f". Also, {self._about(better)}"
        is_hopeless = better.cause in (condition.WAITING, *BAD_DISK) and not better.is_whole
        if is_hopeless and worse.is_lost and not self.row.pair.blank:
            why += f". If no whole copy returns, {self._former_copies() or 'only a backup has the data'}"
            why += ". For the backups, see `volstore volume backup list`"
        yield _Trouble(NO_COPY, worse.node_id, why)

    def _former_copies(self) -> str:
        """Name the replaced copies, or return "". They stay until the volume has two good copies (following.py)."""
        retired = (old for old in self._state.replicas.retired if old.disk == self.row.key and not old.erase)
        former = " and ".join(
            host_name(self._state, old.copy.node_id)
            + ("" if self._is_one_of_many else f" (volstore_copy_…_{replicas.name_ending(old.copy.id)})")
            for old in retired
        )
        rescue = 'see "Rescue the files of a copy" in docs/setups/copies.md'
        return former and f"the replaced copy on {former} may have newer files than any backup: {rescue}"

    def _about(self, own: Condition) -> str:
        """Say what is the matter with a copy that isn't current, and what brings it back."""
        host = self._host(own)
        renew = self._command("copy replace", *[node_argument(self._state, own.node_id)] * 2)
        failed = check_problems.about_failed_resyncs(self._state, self.row, own.copy, renew)
        if own.state == CATCHING_UP:
            progress = "" if own.percent is None or self._is_one_of_many else f" ({own.percent}%)"
            advice = f"Before this try, {failed}" if failed else "Leave both hosts running until it is current"
            return f"the copy on {host} is catching up{progress}. {advice}"
        if own.cause == condition.UNCONNECTED and failed:
            return failed
        if own.cause == condition.UNCONNECTED:
            return f"the copies aren't connected. If that lasts, {self._about_link()}"
        cure = {
            condition.FENCED: f"If that lasts, {_see_log(host)}",
            condition.STARTING: f"If that lasts, {_see_log(host)}",
            replicas.STUCK: f"For more, {_see_log(host)}",
            replicas.DISK_FAILED: "Mend that storage or make room in it, and the copy returns by itself",
            replicas.NEEDS_RESET: "Reset that host; an ordinary shutdown may hang",
        }.get(own.cause)
        reason = short_reason_of(own) if self._is_one_of_many else reason_of(own)
        return f"the copy on {host} is away, because {reason}" + (f". {cure}" if cure else "")

    def _about_link(self) -> str:
        ends = (f"{self._host(one)} ({tunnel.host_address(self._state, one.copy)})" for one in self._copies)
        hosts = " and ".join(sorted(ends))
        every = f"ports {replicas.PORTS[0]} to {replicas.PORTS[-1]}"
        ports = every if self._is_one_of_many else f"port {self.row.port}"
        if tunnel.is_encrypted(self.row.pair):
            ports += " inside the tunnel. On either host, `volstore node doctor` tries the tunnel"
        return f"check that {hosts} reach each other on TCP {ports}"

    def _without_disk(self, lost: Condition) -> str:
        if not self._is_used_without_disk(lost):
            return ""
        host = self._host(lost)
        return f". The volume is stopped on {host}. To use it on the other copy's host, unmount it on {host}"

    def _is_used_without_disk(self, lost: Condition) -> bool:
        is_attached = self._state.attachments.get((*self.row.key, lost.node_id)) is not None
        return lost.cause in BAD_DISK and (lost.holds or is_attached)

    def _replacing(self, lost: Condition, good: Condition) -> str:
        """Return the sentence that says how to get a new copy in place of `lost`, or "" if none is called for."""
        if not lost.is_lost:
            return ""
        if (
            lost.cause == condition.HOST_DOWN
        ):  # The host's cure comes first (volstore/registry/health/nodes/dead_hosts.py).
            return self._meanwhile(lost, good)
        is_certain = lost.cause in (condition.REMOVED, replicas.DISK_LOST)
        lead = ". To get a second copy again" if is_certain else ". If it is lost for good"
        replace = self._command("copy replace", node_argument(self._state, lost.node_id))
        if not (lost.holds or self._is_used_without_disk(lost)):
            is_removed = lost.cause == condition.REMOVED
            first = cures.before_new_copies(self._state, self.row, self.volume, 1) if is_removed else ""
            return f"{lead}, {first}run {replace}"
        if lost.cause in BAD_DISK:
            target = node_argument(self._state, good.node_id)
            move = f"{self._moving(target)} for a service, or else stop what uses it"
            return f"{lead}, first let the volume move to {self._other_host(good)} ({move}), and then run {replace}"
        if cures.fence_frees(self._state, self._key, lost.node_id):
            return f"{lead}, run {replace}"
        if start := self._meanwhile(lost, good):
            return f"{start}. After that, a copy that is lost for good is replaced with {replace}"
        return f". A copy that is lost for good is replaced with {replace}, once its service runs again"

    def _meanwhile(self, lost: Condition, good: Condition) -> str:
        """Return the sentence that the volume can leave its lost holder, or "" if it can't by itself."""
        if not lost.holds or cures.fence_frees(self._state, self._key, lost.node_id):
            return ""
        is_kept = sick_hosts.keeps(self._state, lost.node_id, self.row)
        if is_kept or cures.service_lacks(self._state, self._key, good.node_id):
            return ""
        return f". Meanwhile the volume's container or service can start on {self._other_host(good)}"

    def _other_host(self, good: Condition) -> str:
        return "the other copy's host" if self._is_one_of_many else self._host(good)

    def _using(self, kept: Condition, lost: Condition) -> str:
        if lost.cause == condition.HOST_DOWN or cures.cure_of(self._state, self.row, kept, lost) != cures.USE:
            return ""
        use = self._command("copy use", node_argument(self._state, kept.node_id))
        return f". If the copy on {self._host(lost)} is lost for good, run {use}, which first says what would be lost"

    def _moving(self, host: str) -> str:
        if not self._group:
            return command_line("service move", "ID", host)
        return _joined([cures.moving(volume, host) for volume in self._group[:_MOST_COMMANDS]], len(self._group))

    def _command(self, verb: str, *arguments: str) -> str:
        if not self._group:  # This wording only finds the volumes whose problems are alike.
            return command_line(f"volume {verb}", "ID", *arguments)
        commands = [cures.command(self._state, volume, verb, *arguments) for volume in self._group[:_MOST_COMMANDS]]
        return _joined(commands, len(self._group))

    def _host(self, one: Condition) -> str:
        return host_name(self._state, one.node_id)


def _rank(one: Condition) -> tuple[bool, str]:
    """A copy that merely waits for the other isn't the cause. Equal copies get the same order in all volumes."""
    return one.cause == condition.WAITING, one.node_id


def _see_log(host: str) -> str:
    return f"see `journalctl -u volstore-node` on {host}"
