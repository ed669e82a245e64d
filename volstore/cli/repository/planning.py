"""Asks a server for the plan of some objects, and has that plan applied. The rules are the server's alone."""

import json
from collections.abc import Iterator
from dataclasses import dataclass, replace
from itertools import batched
from typing import Any

from volstore.cli.repository.files import Name
from volstore.client import HttpError, SyncClient
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.protocol.refusals import CHANGED
from volstore.terminal.output import Failed

Entry = dict[str, Any]
"""What would happen to an object (`EntryView` in api/plans/entries.py)."""
Plan = dict[str, Any]
"""The server's answer (`RegistryPlanView` in api/plans/endpoints.py)."""

_MOST_BYTES = 3 << 20
"""A request stays below a server's usual limit of 4 MiB."""
_AT_ONCE = 1000
"""So many objects are compared in one request if all are too large for one."""
_SHOWN = ("Kind", "Name", "From", "Changes", "Version")


def name_in(entry: Entry) -> Name:
    return entry["Kind"], entry["Name"]


def changes_of(plan: Plan) -> list[Entry]:
    return [entry for entry in plan["Entries"] if entry["Action"] != plans.NONE]


@dataclass(frozen=True, slots=True)
class Request:
    """The definitions of the files, and the `scope` as query parameters. The `unchanged` objects are only named."""

    objects: dict[Name, Definition]
    scope: dict[str, str]
    unchanged: tuple[Name, ...] = ()

    def _body(self) -> dict[str, Any]:
        members: list[dict[str, Any]] = [{"Kind": kind, "Definition": it} for (kind, _), it in self.objects.items()]
        names = (name for _, name in self.unchanged)
        return {
            "Objects": members
            + [{"Kind": plans.VOLUME, "Unchanged": some} for some in batched(names, _AT_ONCE, strict=False)]
        }

    def plan(self, client: SyncClient, *, to_apply: bool) -> Plan:
        """Raises ClientError."""
        found: Plan = client.put("/v1/plan", self._body(), to_apply="true" * to_apply, **self.scope)
        return found

    def fitted(self, client: SyncClient) -> Request:
        """If the files are too large for one request, find the volumes that match their files, and only name those.
        Raises ClientError."""
        if len(json.dumps(self._body())) <= _MOST_BYTES:
            return self
        unchanged: list[Name] = []
        for names in batched((name for name in self.objects if name[0] == plans.VOLUME), _AT_ONCE, strict=False):
            some = Request({name: self.objects[name] for name in names}, self.scope | {"prune": ""})
            # Without pruning, whatever a file lacks is named as kept, so such a volume has an entry too.
            listed = set(map(name_in, some.plan(client, to_apply=False)["Entries"]))
            unchanged += [name for name in names if name not in listed and _is_complete(self.objects[name])]
        dropped = set(unchanged)
        return replace(
            self, objects={k: v for k, v in self.objects.items() if k not in dropped}, unchanged=tuple(unchanged)
        )

    def apply(self, client: SyncClient, plan: Plan) -> Iterator[tuple[list[Entry], list[str]]]:
        """Apply the plan, in parts if one command can't take it. Yields the entries of each part that is done, and the
        expansions that it has begun. Raises ClientError and Failed."""
        while changes := changes_of(plan):
            try:
                answer = client.put("/v1/apply", self._body(), digest=plan["Digest"], **self.scope)
            except HttpError as error:
                if error.reason == CHANGED and (difference := disagreement(changes, self.plan(client, to_apply=True))):
                    raise Failed(f"Error: {difference}; run the command again to see the new plan") from None
                raise
            count = answer["AtOnce"] or len(changes)  # Somebody else may have made the same changes.
            yield changes[:count], answer["Operations"]
            if count == len(changes):
                return
            plan = self.plan(client, to_apply=True)
            if difference := disagreement(changes[count:], plan):
                raise Failed(f"Error: {difference}; run the command again to see the new plan")


def _is_complete(volume: Definition) -> bool:
    """A plan doesn't name these as kept, although a file that is the whole truth needs them."""
    return "PluginID" in volume and ("RequestedCapabilities" in volume or "AccessMode" in volume)


def disagreement(shown: list[Entry], plan: Plan) -> str:
    """Say how a new plan differs from the changes that were `shown`, or return "". Where the reviewer couldn't compare
    secrets, either result agrees. So does a plan without any change."""
    before, now = {name_in(it): it for it in shown}, {name_in(it): it for it in changes_of(plan)}
    if refused := next((entry for entry in plan["Entries"] if entry["Error"]), None):
        return "{Kind} {Name} is refused now: {Error}".format_map(refused)
    for name in before | now if now else ():
        old, new = before.get(name), now.get(name)
        if old is not None and old["Action"] == plans.UNKNOWN and new is None:
            continue
        if old is None or new is None or not _agree(old, new):
            return f"somebody else has changed {' '.join(name)} since the plan was made"
    return ""


def _agree(old: Entry, new: Entry) -> bool:
    action = plans.UPDATE if old["Action"] == plans.UNKNOWN else old["Action"]
    written = {name for name, found in new["Hidden"].items() if found != plans.SAME}
    announced = {name for name, found in old["Hidden"].items() if found != plans.SAME}
    return action == new["Action"] and written <= announced and all(old[name] == new[name] for name in _SHOWN)
