"""The entries of a plan, and what their planners share: the scope, the caller, and what has been read."""

import time
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import Any

import msgspec

from volstore.bexpr import EvaluationError
from volstore.bexpr.schema import Record
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.registry.api.common.filters import compiled
from volstore.registry.api.common.views import View
from volstore.registry.api.plans import secrets
from volstore.registry.api.volumes import lists
from volstore.registry.api.volumes.planning import ChangedFieldView
from volstore.registry.core.acl.callers import Rights
from volstore.registry.core.plans.commands import as_command
from volstore.registry.core.plans.draft import Draft
from volstore.registry.core.plans.rehearsal import Step
from volstore.registry.core.plans.traces import Subject, trace
from volstore.registry.core.rules import Refusal
from volstore.registry.core.volumes.rows import Volume
from volstore.registry.health.wording import with_cure
from volstore.registry.http import toolkit as http
from volstore.registry.http.errors import ApiError

_DECLARED = ("ID", "Name", "Namespace", "ExternalID", "PluginID", "Meta", "Context", "Parameters", "MountOptions")
_EXAMPLE = 'Meta["owner"] == "shop"'
_SCOPED = Record({name: lists.VOLUME.fields[name] for name in _DECLARED}, "structs.CSIVolume")
"""A scope's filter sees only fields that a volume's trace covers, so no volume can leave the scope unnoticed."""


class EntryView(View, kw_only=True):
    """What would happen to an object. `Action` is create, update, restore, move, replace, deregister, delete or none.
    It is unknown if the caller may not learn whether the object would change. `From` is the volume whose disk and
    secrets a restored or moved volume gets, as NAMESPACE/ID.

    `Hidden` says for the secrets that the definition states whether they are as stored: same, differs or unknown.
    `Kept` names the fields that the definition lacks and that stay. `Version` moves with each change of the object,
    but not with claims. If the change is refused, `Error`, `Status` and `Reason` say why.
    """

    action: str = plans.NONE
    changes: list[ChangedFieldView] = msgspec.field(default_factory=list)
    error: str = ""
    from_: str = msgspec.field(default="", name="From")
    hidden: dict[str, str] = msgspec.field(default_factory=dict)
    kept: list[str] = msgspec.field(default_factory=list)
    kind: str
    name: str
    reason: str = ""
    status: int = 200
    version: str = ""
    warnings: list[str] = msgspec.field(default_factory=list)


@dataclass(eq=False)
class Entry:
    """`subjects` are those from which the `step` was derived."""

    view: EntryView
    step: Step | None = None
    subjects: list[Subject] = field(default_factory=list)

    def refuse(self, error: ApiError) -> None:
        view, self.step = self.view, None
        if not view.error:
            view.error, view.status, view.reason = with_cure(error.text), error.status, error.reason

    @contextmanager
    def refusing(self) -> Iterator[None]:
        """An error in the block refuses this entry, and the other entries are planned all the same."""
        try:
            yield
        except http.SchemaError as error:
            self.refuse(ApiError(400, f"validation: {error}"))
        except ApiError as error:
            self.refuse(error)

    def compare(self, old: Definition, new: Definition, file: Definition, *, may_know: bool) -> bool:
        """Note the differences between two definitions, and return whether there may be any. Only the secrets that the
        `file` states are compared, and only for a caller who `may_know` them, or the answer would confirm a guess."""
        before, after = _flat(secrets.hidden(old)), _flat(secrets.hidden(new))
        changed = sorted(name for name in before | after if before.get(name) != after.get(name))
        self.view.changes = [ChangedFieldView(name, after.get(name), before.get(name)) for name in changed]
        stored, wanted = secrets.given_in(old), secrets.given_in(new)
        for name in secrets.given_in(file):
            is_same = (stored.get(name) or None) == (wanted.get(name) or None)
            known = may_know or not stored
            self.view.hidden[name] = plans.UNKNOWN if not known else plans.SAME if is_same else plans.DIFFERS
        return bool(changed or set(self.view.hidden.values()) - {plans.SAME})

    def completed(self, file: Definition, stored: Definition, *, is_whole: bool) -> Definition:
        """Complete a file with the stored secrets, and unless it `is_whole`, with all else that it leaves out."""
        if not is_whole:
            public = secrets.hidden(stored)
            self.view.kept = [name for name in public if name not in file]
            file = public | file
        whole, missing = secrets.filled(file, stored)
        self.view.warnings += [
            f"its {name} has a placeholder for a secret that the registry lacks: apply a file with the secret once"
            for name in missing
        ]
        return whole


def _flat(definition: Definition) -> dict[str, Any]:
    """The type of the file system and the mount flags count as fields of their own."""
    fields = dict(definition)
    options: dict[str, Any] = fields.pop("MountOptions", {})
    return fields | options


def lost(lines: str, cure: str) -> ApiError:
    return ApiError(409, f"its file lacks what can't be dropped without a risk for data; write: {lines}{cure}")


class Planning:
    """One request's scope, and the draft on which its steps are rehearsed.

    Other commands are applied while a plan is made in slices. So a planner must `look` at a subject before it reads the
    subject. The log then refuses a plan that was derived from an outdated row.
    """

    def __init__(self, call: http.Call, *, to_apply: bool) -> None:
        query = call.query
        self.call, self.to_apply, self.prunes = call, to_apply, query.flag("prune")
        self.namespace, self._filter = query.namespace, query.text("filter")
        self.kinds = query.text("kinds").split(",") if query.text("kinds") else [plans.VOLUME]
        if unknown := set(self.kinds) - set(plans.KINDS):
            raise ApiError(400, f'Invalid kinds: "{http.printable(min(unknown))}" is none of {", ".join(plans.KINDS)}')
        if self.prunes and plans.VOLUME in self.kinds and not query.text("namespace"):
            raise ApiError(400, "validation: prune needs the namespace whose volumes it deregisters, or * for all")
        self._passes = compiled(self._filter, _SCOPED) if self._filter else None
        self.state = call.service.registry.state
        self.rights: Rights = call.caller.rights(self.state)
        self.before, self.draft = Draft(self.state), Draft(self.state)
        self.read: dict[Subject, bytes] = {}
        self.unchecked: dict[str, None] = {}
        """These sentences say what the caller's rights didn't let the plan check."""
        self._until = 0.0

    async def pause(self) -> None:
        """Let other tasks run if this slice of time is over."""
        if time.monotonic() > self._until:
            await http.next_slice()
            self._until = time.monotonic() + http.SLICE

    def look(self, entry: Entry, kind: str, name: str, further: str = "") -> None:
        entry.subjects.append(subject := (kind, name, further))
        if subject not in self.read:
            self.read[subject] = trace(self.before, subject)

    def check(self, step: Step, refusal: Refusal | None) -> None:
        if refusal is not None:
            raise http.Refused(self.state, as_command(step), *refusal)

    def has_namespace(self, namespace: str) -> bool:
        return plans.VOLUME in self.kinds and self.namespace in (http.EVERY, namespace)

    def passes(self, volume: Volume) -> bool:
        try:
            return self._passes is None or self._passes.begin()((volume, None))
        except EvaluationError as error:
            raise BadFilter(f"{error}; the filter of a plan sees {', '.join(_DECLARED)}, as in {_EXAMPLE}") from None

    def has(self, volume: Volume) -> bool:
        return self.has_namespace(volume.namespace) and self.passes(volume)


class BadFilter(Exception):
    """The filter can't be evaluated. That is no fault of a single entry."""
