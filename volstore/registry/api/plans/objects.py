"""Plans the objects of all kinds but volumes."""

from collections.abc import AsyncIterator, Collection, Iterator
from functools import partial
from typing import Any

from volstore.common.units import parse_duration
from volstore.formats.hcl.volume_file import as_lines
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.registry.api import classes
from volstore.registry.api.acl.policy_parser import READ_DEFINITIONS
from volstore.registry.api.plans import secrets
from volstore.registry.api.plans.entries import Entry, EntryView, Planning, lost
from volstore.registry.api.plans.kinds import KINDS, sees_all
from volstore.registry.core.acl import methods
from volstore.registry.core.acl.rows import GrantedToken
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.plans.rehearsal import rehearse
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

Files = dict[tuple[str, str], Definition | None]
"""The definitions by kind and name. None stands for a file that the caller has found unchanged already."""

_RIGHT = f'operator {{ capabilities = ["{READ_DEFINITIONS}"] }}'
_IN_THE_WAY = (plans.BINDING_RULE, plans.AUTH_METHOD, plans.CLASS)
"""An object of these kinds may have to go before another can come, because of a shared prefix, default or limit."""


class ObjectPlanner:
    """`done` has the entries in the order in which their steps have passed the rehearsal."""

    def __init__(self, planning: Planning, files: Files) -> None:
        self._planning = planning
        self._files = {key: file for key, file in files.items() if key[0] != plans.VOLUME}
        if planning.prunes and plans.NAMESPACE in planning.kinds:  # This namespace can't be deleted, only reset.
            self._files.setdefault((plans.NAMESPACE, DEFAULT_NAMESPACE), {"Name": DEFAULT_NAMESPACE})
        self._removals: list[Entry] = []
        self.done: list[Entry] = []

    async def before_volumes(self) -> None:
        """Plan what volumes may need: all new and changed objects."""
        keys = sorted(self._files, key=lambda key: (plans.KINDS.index(key[0]), key[1]))
        waiting = [(Entry(EntryView(kind=kind, name=name)), self._files[kind, name]) for kind, name in keys]
        self._removals = [entry async for entry in self._surplus()]
        refused = await self._put_all([(entry, file) for entry, file in waiting if file is not None])
        if refused:
            await self._remove([entry for entry in self._removals if entry.view.kind in _IN_THE_WAY], is_last=False)
        while refused:  # One object may have waited for another, such as a default method for the former default.
            again = [(Entry(EntryView(kind=old.view.kind, name=old.view.name)), file) for old, file in refused]
            if len(refused := await self._put_all(again)) == len(again):
                break
        self.done += [entry for entry, _ in refused]

    async def after_volumes(self) -> None:
        done = set(self.done)
        await self._remove([entry for entry in self._removals if entry not in done], is_last=True)
        for entry in self.done:
            await self._planning.pause()
            with entry.refusing():
                self._guard(entry)

    async def _put_all(self, waiting: list[tuple[Entry, Definition]]) -> list[tuple[Entry, Definition]]:
        """Returns those that are refused."""
        for entry, file in waiting:
            await self._planning.pause()
            with entry.refusing():
                await self._put(entry, file)
            if not entry.view.error:
                self.done.append(entry)
        return [(entry, file) for entry, file in waiting if entry.view.error]

    def _sees(self, kind: str, name: str) -> bool:
        planning = self._planning
        return sees_all(planning.rights) or KINDS[kind].sees(planning.state, planning.rights, name)

    async def _put(self, entry: Entry, file: Definition) -> None:
        planning, view = self._planning, entry.view
        kind, draft = KINDS[view.kind], planning.draft
        if kind.needs_acl:
            http.must_be_on(planning.call)
        is_seen, is_in_scope = self._sees(view.kind, view.name), view.kind in planning.kinds
        row = kind.get(planning.before, view.name) if is_seen else None
        stored = kind.define(row) if row is not None else {}
        if file == secrets.hidden(stored):
            return
        kind.body.read(file)
        file = {name: value for name, value in kind.body.names.exact(file).items() if value is not None}
        is_whole = planning.prunes and is_in_scope
        if is_whole and view.kind == plans.CLASS:
            _keep_safeguards(file, stored)
        body = kind.body.read(entry.completed(file, stored, is_whole=is_whole))
        put = partial(kind.put, planning.before, body, row)
        step = await http.apart(put) if len(file.get("Rules", "")) > http.LIGHT_BODY else put()
        refusal = rehearse(draft, step)
        if not is_seen:  # The refusal could tell of the stored object.
            view.action, view.warnings = plans.UNKNOWN, []
            planning.unchecked[f"whether an object of the kind {view.kind} would change; that takes {_RIGHT}"] = None
            return
        planning.check(step, refusal)
        new = kind.define(kind.get(draft, view.name))
        if entry.compare(stored, new, file, may_know=planning.rights.acl.management):
            self._decide(entry, plans.UPDATE if row is not None else plans.CREATE, step, row)
            if plans.UNKNOWN in view.hidden.values():
                planning.unchecked["whether the secrets in the files are the stored ones"] = None
                view.action = view.action if view.changes else plans.UNKNOWN
            if not is_in_scope:
                raise ApiError(409, f"it differs from its file, but is outside the scope: add --kind={view.kind}")

    def _decide(self, entry: Entry, action: str, step: Any, row: Any) -> None:
        view = entry.view
        view.action, entry.step = action, step
        view.version = "" if row is None or view.kind == plans.PLUGIN else str(row.modify_index)
        subject = view.name.partition("/")[0] if view.kind == plans.BINDING_RULE else view.name
        self._planning.look(entry, view.kind, subject)

    async def _surplus(self) -> AsyncIterator[Entry]:
        planning = self._planning
        for name in reversed(KINDS) if planning.prunes else ():
            kind = KINDS[name]
            if name not in planning.kinds or (kind.needs_acl and not planning.call.service.settings.acl_enabled):
                continue
            if not sees_all(planning.rights):
                if planning.to_apply:
                    text = "to prune more than volumes takes a management token; give --kind=volume"
                    raise http.Denied(403, f"Permission denied: {text}")
                planning.unchecked[f"which objects would be deleted; that takes {_RIGHT}"] = None
                yield Entry(EntryView(kind=name, name="*", action=plans.UNKNOWN))
                continue
            for row in list(kind.rows(planning.state if name == plans.POLICY else planning.before)):
                await planning.pause()
                view = EntryView(kind=name, name=kind.name(row))
                if (name, view.name) not in self._files and (step := kind.delete(row)) is not None:
                    self._decide(entry := Entry(view), plans.DELETE, step, row)
                    if secrets.given_in(kind.define(row)):
                        view.warnings.append("its secrets are lost, and no revert brings them back")
                    yield entry

    async def _remove(self, entries: Collection[Entry], *, is_last: bool) -> None:
        for entry in entries:
            await self._planning.pause()
            refusal = entry.step and rehearse(self._planning.draft, entry.step)
            if not refusal or is_last:
                self.done.append(entry)
            if refusal and is_last and entry.step:
                with entry.refusing():
                    self._planning.check(entry.step, refusal)

    def _guard(self, entry: Entry) -> None:
        planning, view = self._planning, entry.view
        if view.action not in (plans.DELETE, plans.UNKNOWN) and not view.error and sees_all(planning.rights):
            view.warnings += self._dangling(view)
        if view.action == plans.NONE or view.error:
            return
        if planning.rights.acl.management:
            self._keep_caller_in(entry)
        elif planning.to_apply:
            raise http.Denied(403, f"Permission denied: to change a {view.kind} takes a management token")
        else:
            planning.unchecked["whether the token that applies may make these changes"] = None

    def _dangling(self, view: EntryView) -> Iterator[str]:
        """Name what an object refers to, and what won't exist. The API accepts that, but it is usually a slip."""
        draft = self._planning.draft
        row = KINDS[view.kind].get(draft, view.name) if view.kind in (plans.POLICY, plans.BINDING_RULE) else None
        if row is not None and view.kind == plans.POLICY:
            for name in dict.fromkeys(rule.name for rule in row.rules.namespaces):
                if "*" not in name and draft.namespace(name) is None:
                    yield f'it has a rule for the namespace "{name}", which doesn\'t exist'
        elif row is not None and row.bind_type in KINDS:
            is_template = "${" in row.bind_name
            if not is_template and KINDS[row.bind_type].get(draft, row.bind_name) is None:
                yield f'it binds the {row.bind_type} "{row.bind_name}", which doesn\'t exist'

    def _keep_caller_in(self, entry: Entry) -> None:
        """Only a management token changes rights, and it has no policy to lose. But if it came from a login, its owner
        needs that login again. Nobody can tell here which rule the owner has matched, so all such rules count."""
        planning, step = self._planning, entry.step
        token = planning.rights.token and planning.state.access.origin(planning.rights.token)
        own = token.subject.partition(" ")[0] if isinstance(token, GrantedToken) else ""
        match step:
            case methods.DeleteAuthMethod():
                ends = step.name == own
            case methods.PutAuthMethod():
                ends = step.name == own and any(change.field == "Config" for change in entry.view.changes)
            case methods.DeleteBindingRule():
                rule = planning.before.access.rules.rows[step.id]
                ends = (rule.method, rule.bind_type) == (own, methods.BIND_MANAGEMENT)
            case _:
                ends = False
        if ends:
            raise ApiError(
                409,
                f"this could lock you out, because your token comes from a login by {own}: apply this change with a "
                "management token that doesn't, such as one from volstore acl token create",
            )


def _keep_safeguards(file: Definition, stored: Definition) -> None:
    """A shorter time in the bin destroys deleted disks early, and no revert brings a secret mount flag back."""
    if secrets.lacks_flags(file, stored):
        raise lost(
            as_lines(secrets.hidden(stored), ["MountOptions"]), ". To drop that on purpose, write mount_options {}"
        )
    lines = ["protected = true"] * bool(stored.get("Protected") and "Protected" not in file)
    if "KeepDeleted" not in file and parse_duration(stored.get("KeepDeleted", "0s")) * 10**9 > classes.KEEP_DELETED:
        lines.append(f'keep_deleted = "{stored["KeepDeleted"]}"')
    if lines:
        raise lost(", ".join(lines), ". To change a value, write the new value")
