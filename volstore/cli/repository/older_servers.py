"""`volume apply` for a cluster that has servers of 0.8, which know no plan of the whole registry.

It plans and registers volumes in batches, as `import nomad` does. Delete this file when the floor reaches level 16.
"""

from collections.abc import Iterator

from volstore.cli.repository.planning import Entry, Plan, Request
from volstore.cli.volumes import bulk
from volstore.cli.volumes.plans import Planned, plan, plan_removals
from volstore.client import SyncClient
from volstore.protocol import plans
from volstore.terminal.output import Failed
from volstore.terminal.paging import listed


class InBatches:
    """This has the methods of a `Request`."""

    def __init__(self, request: Request) -> None:
        self._bodies = {(it["Namespace"], it["ID"]): it for it in request.objects.values()}
        self._scope = request.scope

    def plan(self, client: SyncClient, *, to_apply: bool) -> Plan:
        namespace, prunes = self._scope["namespace"], bool(self._scope["prune"])
        rows = listed(client, "/v1/volumes", type="csi", namespace=namespace, filter=self._scope["filter"])
        inside = {(row["Namespace"], row["ID"]): row["ModifyIndex"] for row in (rows if prunes else ())}
        whole = {key for key in self._bodies if prunes and namespace in ("*", key[0])}
        self._batches = plan(client, ({"Meta": {}} | it if key in whole else it for key, it in self._bodies.items()))
        self._removals = plan_removals(client, {key: index for key, index in inside.items() if key not in self._bodies})
        volumes = [planned for batch in self._batches for planned in batch]
        for planned in volumes if prunes else ():
            if planned.key not in inside and planned.action != plans.NONE and not planned.error:
                is_new = planned.key in whole and planned.action == plans.CREATE
                planned.answer["Error"] = "" if is_new else "it is outside the scope: apply it without --prune"
        entries = [_entry(it) for it in (*volumes, *self._removals) if it.action != plans.NONE or it.answer["Kept"]]
        return {"Entries": entries, "Unchecked": []}

    def apply(self, client: SyncClient, plan: Plan) -> Iterator[tuple[list[Entry], list[str]]]:
        entries = {entry["Name"]: entry for entry in plan["Entries"]}
        removals = (bulk.deregister(client, it.key, it.answer["ModifyIndex"]) for it in self._removals)
        for outcomes in (bulk.register(client, self._batches), removals):
            for outcome in outcomes:
                if outcome.refusal:
                    raise Failed(f"Error: {'/'.join(outcome.key)}: {outcome.refusal}")
                yield [entries["/".join(outcome.key)]], []


def _entry(planned: Planned) -> Entry:
    return planned.answer | {"Kind": plans.VOLUME, "Name": planned.name, "From": ""}
