"""Plans volumes: compares each file with the volume that it continues (disks.py), and makes the step."""

from collections.abc import Iterable
from typing import Any

from msgspec.structs import astuple, replace

from volstore.formats.hcl.volume_file import FILE_NAMES, as_lines
from volstore.protocol import plans, volume_facts
from volstore.protocol.plans import SHARES_DISK, Definition
from volstore.protocol.refusals import VOLUME_EXISTS
from volstore.registry.api.plans import secrets
from volstore.registry.api.plans.disks import SEES, Pairing, Wanted, action_of, disk_of, key_of
from volstore.registry.api.plans.entries import Entry, EntryView, Planning, lost
from volstore.registry.api.plans.objects import Files
from volstore.registry.api.plans.volume_definitions import define, exported
from volstore.registry.api.volumes import body
from volstore.registry.api.volumes.early_refusals import listed_refusal
from volstore.registry.api.volumes.endpoints import DEREGISTER, REGISTER_VOLUMES
from volstore.registry.api.volumes.other_disks import TellingOfOtherDisks, of_outdated_disk
from volstore.registry.core.acl.callers import WRITE_VOLUME, may_mount
from volstore.registry.core.facts.values import disk_facts, facts_of, without_disk_facts
from volstore.registry.core.lifecycle.disks import lives
from volstore.registry.core.lifecycle.queue import placement
from volstore.registry.core.plans import volumes as steps
from volstore.registry.core.plans.commands import as_command, may_take, step_quota
from volstore.registry.core.plans.rehearsal import departing, rehearse, rehearse_departures
from volstore.registry.core.plans.traces import DISK
from volstore.registry.core.rules import Refusal, quoted
from volstore.registry.core.volumes import labels, merging, stored_secrets
from volstore.registry.core.volumes.commands import DeregisterVolume
from volstore.registry.core.volumes.rows import REDACTED, Key, Volume, dates
from volstore.registry.core.volumes.validation import merge_form_refusal
from volstore.registry.health.volumes import full_namespaces
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

_OF_ITS_DISK = ("ExternalID", *(fact.api_name for fact in volume_facts.FACTS if fact.of_disk))
_SAFEGUARDS = (
    *_OF_ITS_DISK,
    *(fact.api_name for fact in (volume_facts.SCHEDULE, volume_facts.BACKUP_SCHEDULE, volume_facts.BACKUP_THINNING)),
)
"""A file must not drop these by leaving them out. The volume would show other files, or another schedule would prune
its snapshots and backups."""
_OF_ITS_MAKING = ("Parameters", "Context", "CloneID", "SnapshotID", "Topologies", "RequestedTopologies")
"""The driver needs these to find, copy or delete a disk that was made here."""
_REPEATED = ("PluginID", "RequestedCapabilities")
_SETS = {
    "requested_capabilities": "RequestedCapabilities",
    "requested_topologies": "RequestedTopologies",
    "topologies": "Topologies",
}


class VolumePlanner:
    """Call `decide`, then `depart`, and `store` once the objects that volumes need are in the draft."""

    def __init__(self, planning: Planning, files: Files) -> None:
        self._planning, self._state = planning, planning.state
        named = ((name.partition("/"), file) for (kind, name), file in files.items() if kind == plans.VOLUME)
        self._files: dict[Key, Definition | None] = {(parts[0], parts[2]): file for parts, file in named}
        self._wanted: list[Wanted] = []
        self._others: list[Entry] = []
        self.removals: list[Entry] = []

    @property
    def entries(self) -> list[Entry]:
        """Volumes that give up an ID come before those that may take it."""
        wanted = sorted(self._wanted, key=lambda it: not (it.arrives and (it.former or it.stored)))
        return [*(it.entry for it in wanted), *self._others]

    async def decide(self) -> None:
        planning = self._planning
        # The first volume of a disk owns that disk, so volumes that only share a disk come last.
        for key, file in sorted(self._files.items(), key=lambda item: bool(item[1] and item[1].get(SHARES_DISK))):
            await planning.pause()
            entry = Entry(EntryView(kind=plans.VOLUME, name="/".join(key)))
            with entry.refusing():
                if file is not None and (wanted := self._read(entry, key, file)):
                    self._wanted.append(wanted)
            if entry.view.error:
                self._others.append(entry)
        self._pairing = pairing = Pairing(planning, self._files, self._wanted)
        surplus = await self._surplus()
        for it in self._wanted:
            await planning.pause()
            with it.entry.refusing():
                pairing.find_source(it)
        moved = {key_of(it.former) for it in self._wanted if it.former}
        for key in (key for key in surplus if key not in moved):
            await planning.pause()
            self.removals.append(surplus[key])
            volume = self._state.volume(*key)
            if volume and stored_secrets.has_any(volume) and not steps.is_kept(self._state, volume, pairing.left):
                surplus[key].view.warnings.append("its secrets are lost, and no revert brings them back")
        for it in self._wanted:
            await planning.pause()
            with it.entry.refusing():
                if not it.entry.view.error:
                    self._decide(it, is_vacated=it.key in moved)

    def _read(self, entry: Entry, key: Key, file: Definition) -> Wanted | None:
        """Returns None if the file is the volume's export."""
        planning = self._planning
        if not planning.rights.acl.allows_one(SEES, key[0]):
            raise http.Denied(403, f"Permission denied: this takes csi-read-volume in the namespace {quoted(key[0])}")
        stored = self._state.volume(*key)
        if stored is not None and planning.has_namespace(key[0]) and not planning.passes(stored):
            raise ApiError(409, "the registered volume is outside the filter: to take it over, apply without --prune")
        if stored is not None and file == secrets.hidden(exported(self._state, stored)):
            return None
        body.VOLUME.read(file)
        if not isinstance(file.get(SHARES_DISK, False), bool):
            raise http.expected("true or false", file[SHARES_DISK]).inside(SHARES_DISK)
        empty: tuple[object, ...] = (None,) if self._is_whole(key) else (None, "", 0, [])
        file = {name: it for name, it in body.exactly(file).items() if it is False or it not in empty}
        plugin_id, external_id = disk_of(stored) if stored is not None else ("", "")
        disk = file.get("PluginID") or plugin_id, file.get("ExternalID", external_id)
        planning.look(entry, plans.VOLUME, *key)
        for name in {disk, (plugin_id, external_id)}:
            if name[1]:
                planning.look(entry, DISK, *name)
        return Wanted(entry, key, file, stored, disk)

    def _is_whole(self, key: Key) -> bool:
        return self._planning.prunes and self._planning.has_namespace(key[0])

    async def _surplus(self) -> dict[Key, Entry]:
        planning, found = self._planning, {}
        acl, every = planning.rights.acl, planning.namespace == http.EVERY
        if not (planning.prunes and plans.VOLUME in planning.kinds):
            return {}
        if not (every or acl.allows_one(SEES, planning.namespace)):
            raise http.Denied(403, f"Permission denied: this takes csi-read-volume in {quoted(planning.namespace)}")
        for listed in self._state.oldest_volumes() if every else list(self._state.volumes_in(planning.namespace)):
            await planning.pause()
            volume = None if (key := key_of(listed)) in self._files else self._state.volume(*key)
            if volume is not None and acl.allows_one(SEES, volume.namespace) and planning.passes(volume):
                view = EntryView(
                    kind=plans.VOLUME, name="/".join(key), action=plans.DEREGISTER, version=_version(volume)
                )
                found[key] = entry = Entry(view, DeregisterVolume(*key))
                planning.look(entry, plans.VOLUME, *key)
                if volume.external_id:  # Another volume of the disk decides whether this one is kept.
                    planning.look(entry, DISK, *disk_of(volume))
                self._pairing.leaves(volume)
        return dict(sorted(found.items()))

    def _definition(self, it: Wanted) -> Definition:
        """The definition of the volume that the file continues. A new volume has only the facts of its disk."""
        of_disk = disk_facts(self._state.lifecycle.disks.get(it.disk))
        if it.source is None:
            return volume_facts.for_the_api(of_disk)
        found = define(it.source, it.kept.facts | of_disk if it.kept else facts_of(self._state, it.source))
        return found | {"Namespace": it.key[0], "ID": it.key[1]}

    def _decide(self, it: Wanted, *, is_vacated: bool) -> None:
        planning, entry, view, source = self._planning, it.entry, it.entry.view, it.source
        if it.former is not None:
            planning.look(entry, plans.VOLUME, *key_of(it.former))
        view.action = action_of(it)
        view.from_ = "/".join(key_of(source)) if it.arrives and source is not None else ""
        view.version = " ".join(map(_version, filter(None, (it.stored, source if it.arrives else None))))
        continued = self._definition(it)
        old = continued if it.stored is None or it.former or not it.arrives else exported(self._state, it.stored)
        old = {name: value for name, value in old.items() if name != SHARES_DISK}
        displaced = it.stored if it.arrives and not is_vacated else None
        if displaced is not None:
            self._check_replacement(it, displaced)
            if source is None and displaced.plugin_id == it.disk[0]:  # A corrected external ID loses no secrets.
                continued |= {name: old[name] for name in ("Secrets", "MountOptions") if name in old}
        step, stated = self._step(it, continued)
        given = labels.given_with(step.volume, step.facts)
        new = define(step.volume, disk_facts(self._state.lifecycle.disks.get(it.disk)) | step.facts)
        self._pairing.check_sharing(it, given.context)
        may_know = all(may_mount(planning.rights, v.namespace) for v in (given, source or given))
        differs = entry.compare(old if source or displaced else {}, new, it.file, may_know=may_know)
        if not (differs or it.arrives):
            view.action = plans.NONE
            return
        if not planning.has(given):
            where = "filter: give it what that asks for" if planning.has_namespace(it.key[0]) else "scope: widen that"
            raise ApiError(409, f"its file puts it outside the {where}, or apply without --prune")
        if not it.arrives and planning.call.service.settings.strict_register:
            raise ApiError(409, f"the volume already exists, and {merging.STRICT_REGISTER}", VOLUME_EXISTS)
        if (
            source is None
            and not given.secrets
            and "Secrets" not in it.file
            and (other := self._pairing.secrets_at(it))
        ):
            cure = "write them into its file, or write secrets {} to do without"
            raise ApiError(409, f"{'/'.join(key_of(other))} has secrets for its disk, which it doesn't get: {cure}")
        self._pairing.check_disk_facts(it, step)
        carries = displaced is not None and stored_secrets.has_any(displaced)
        if not may_know and (carries or plans.UNKNOWN in view.hidden.values()):
            self._without_secrets(it)
            it.file = secrets.hidden(it.file)  # A refusal of the rehearsal must not confirm a guess either.
            step, _ = self._step(it, continued)
        if merging.reads_as_init_writes(stated):
            view.warnings.append('access mode "single-node-reader" is read as "single-node-reader-only"')
        entry.step = step

    def _without_secrets(self, it: Wanted) -> None:
        """The caller may not mount. No answer may then depend on whether a secret in the file is right."""
        planning, view = self._planning, it.entry.view
        if planning.to_apply or planning.rights.acl.allows(WRITE_VOLUME, it.key[0]):
            view.action = plans.UNKNOWN
            raise http.Denied(403, f"Permission denied: its secrets take csi-mount-volume in {quoted(it.key[0])}")
        planning.unchecked["whether the secrets in the files are the stored ones"] = None
        if not (view.changes or it.arrives):
            view.action = plans.UNKNOWN

    def _check_replacement(self, it: Wanted, stored: Volume) -> None:
        """A volume may get another disk only if that can't bring old data back unnoticed. A revert gives a volume a
        disk that was made here, and a file from before the revert still names the former disk."""
        state = self._state
        is_gone = (it.kept is not None and it.kept.in_bin) or it.disk in state.deletions.disks.rows
        if self._is_whole(it.key) and not is_gone and not lives.was_made_here(state, stored):
            return
        given = replace(stored, plugin_id=it.disk[0], external_id=it.disk[1])
        what = "external ID" if stored.plugin_id == it.disk[0] else "plugin ID"
        cure = "" if self._is_whole(it.key) else "; with --prune, apply replaces the volume"
        text = (
            f"its {what} cannot be updated: the registry has {as_lines(define(stored, {}), ('ExternalID', 'PluginID'))}"
        )
        with TellingOfOtherDisks(self._planning.call, [given]):
            self._planning.check(DeregisterVolume(*it.key), Refusal(409, text + cure, VOLUME_EXISTS))

    def _step(self, it: Wanted, continued: Definition) -> tuple[steps.SetVolume, Volume]:
        """Complete the file, and make its step. Also returns the volume as the completed file states it."""
        state, source, file, is_whole = self._state, it.source, it.file, self._is_whole(it.key)
        is_made_here = source is not None and lives.was_made_here(state, source)
        keeps_capacity = source is not None and self._keeps_capacity(source, file)
        if is_whole:
            _keep_safeguards(file, continued, is_made_here=is_made_here)
        if keeps_capacity:
            file = file | {"Capacity": continued.get("Capacity", 0)}
        elif is_made_here and "Capacity" in continued:
            cure = "take capacity out of its file, and use capacity_min"
            raise ApiError(409, f"its plugin gave it {as_lines(continued, ('Capacity',))}: {cure}")
        if "AccessMode" in file or "AttachmentMode" in file:
            continued = {name: value for name, value in continued.items() if name != "RequestedCapabilities"}
        stated = body.VOLUME.read(it.entry.completed(file, continued, is_whole=is_whole))
        unsaid = (*_REPEATED, *(_OF_ITS_MAKING if is_made_here else ()))
        it.entry.view.kept = [name for name in it.entry.view.kept if name not in unsaid and source is not None]
        facts = {labels.FACT: labels.NONE} | (dict(stated.facts) if isinstance(stated, body.WithMore) else {})
        volume = Volume(*astuple(stated)[: len(Volume.__struct_fields__)])
        if form := merge_form_refusal(volume):
            raise ApiError(400, form)
        if refusal := labels.form_refusal(volume.id, facts[labels.FACT]):
            raise ApiError(*refusal)
        volume = merging.plain(volume)
        if volume.requested_capabilities:  # A register ignores top-level modes beside capabilities.
            volume = replace(volume, access_mode="", attachment_mode="")
        if source is not None:
            volume = _in_stored_order(volume, source)
        present = disk_facts(state.lifecycle.disks.get(it.disk))
        of_disk = {name: facts.get(name, "") for name in present | facts if name not in without_disk_facts(facts)}
        changed = {name: value for name, value in of_disk.items() if value != present.get(name, "")}
        former, kept = key_of(it.former) if it.former else None, it.kept.id if it.kept else ""
        return steps.SetVolume(
            volume, without_disk_facts(facts) | changed, it.arrives, former, kept, keeps_capacity
        ), stated

    def _keeps_capacity(self, source: Volume, file: Definition) -> bool:
        """If a driver reports the capacity, a file needn't have it, and it outdates a file that made the disk grow."""
        given, state = file.get("Capacity"), self._state
        least, is_made_here = file.get("RequestedCapacityMin", 0), lives.was_made_here(state, source)
        if given is not None and (given < least <= source.capacity or (is_made_here and source.capacity < least)):
            return True
        is_reported = is_made_here or placement.is_served(state, source.plugin_id)
        return is_reported and given in (None, source.capacity)

    async def depart(self) -> None:
        planning = self._planning
        for entry in (*self.removals, *self.entries):
            await planning.pause()
            with entry.refusing():
                if (step := entry.step) is not None:
                    self._authorize(entry)
                    for key in departing(self._state, step):
                        planning.check(step, listed_refusal(self._state, self._state.volume(*key)))
                    planning.check(step, rehearse_departures(planning.draft, step))

    def _authorize(self, entry: Entry) -> None:
        """A caller who may not write at all gets the plan of a caller who may."""
        planning, step = self._planning, entry.step
        if step is None or not planning.call.caller.restricted:
            return
        if not (planning.to_apply or planning.rights.acl.allows(WRITE_VOLUME, entry.view.name.partition("/")[0])):
            planning.unchecked["whether the token that applies may make these changes"] = None
            planning.unchecked["the namespaces' quotas, and whether the drivers accept new disks"] = None
            return
        if not may_take(self._state, planning.rights, step):
            needed = (DEREGISTER if isinstance(step, DeregisterVolume) else REGISTER_VOLUMES).denial
            needed = needed.replace("{namespace}", "the volume's namespace")
            more = "; a restore or move of a volume with secrets takes csi-mount-volume" * bool(entry.view.from_)
            raise http.Denied(403, f"Permission denied: this takes {needed}{more}")
        limit, command = planning.call.service.settings.namespace_bytes, as_command(step)
        refusal = step_quota(self._state, step, limit) if limit and http.has_quota(planning.call) else None
        if refusal and full_namespaces.way_to_make_room(self._state, command, limit) is None:
            raise ApiError(refusal.status, refusal.text + full_namespaces.further_advice(self._state, command, limit))

    async def store(self) -> None:
        planning = self._planning
        for entry in self.entries:
            await planning.pause()
            with entry.refusing():
                if isinstance(step := entry.step, steps.SetVolume):
                    planning.check(step, rehearse(planning.draft, step))
                    entry.view.warnings += self._warnings(step)

    def _warnings(self, step: steps.SetVolume) -> Iterable[str]:
        planning, source = self._planning, steps.source_of(self._state, step)
        row = steps.row_of(planning.draft, step, source)

        def may_list(namespace: str) -> bool:
            return planning.rights.acl.allows_one(http.LIST_VOLUMES, namespace)

        if step.arrives:
            yield from of_outdated_disk(planning.call, replace(row, create_index=self._state.index + 1))
        if steps.grows(planning.draft, step):
            row = replace(row, capacity=0)  # The disk will grow, so there is no need to say that it hasn't.
        yield from body.of(planning.draft, step.volume, row, may_list, schedulable=True, existed=False)


def _version(volume: Volume) -> str:
    return f"{volume.create_index}.{dates(volume)[1]}"


def _in_stored_order(volume: Volume, source: Volume) -> Volume:
    """Take the stored form of each set that has the same members, so that another order changes no row."""
    new, old = define(volume, {}), define(source, {})
    same: dict[str, Any] = {
        name: getattr(source, name) for name, shown in _SETS.items() if new.get(shown) == old.get(shown)
    }
    if "requested_topologies" not in same and "Topologies" not in new:
        same.pop("topologies", None)  # They follow from the new request.
    if len(volume.requested_capabilities) < 2:
        same.pop("requested_capabilities", None)
    return replace(volume, **same)


def _keep_safeguards(file: Definition, stored: Definition, *, is_made_here: bool) -> None:
    """Refuse a file that is the whole truth, and leaves out what mustn't be reset in silence. Raises ApiError."""
    public = secrets.hidden(stored)
    guarded = [*_SAFEGUARDS, *(_OF_ITS_MAKING if is_made_here else ())]
    guarded += ["Protected"] * bool(stored.get("Protected"))
    lacking = [name for name in guarded if name in stored and name not in file]
    if secrets.lacks_flags(file, stored):
        lacking.append("MountOptions")
    elif secrets.flags_of(file) == [REDACTED] and secrets.flags_of(public) not in ([], [REDACTED]):
        lacking.append("MountOptions")  # A rebuilt registry would lack the harmless flags.
    fixed = (*_OF_ITS_MAKING, *(_OF_ITS_DISK if is_made_here else ("ExternalID",)))
    resets = {"Protected": "protected = false", "MountOptions": "mount_options {}"}
    free = [resets.get(name, f'{FILE_NAMES[name]} = ""') for name in lacking if name not in fixed]
    if lacking:
        raise lost(as_lines(public, lacking), f". To drop that on purpose, write {', '.join(free)}" * bool(free))
