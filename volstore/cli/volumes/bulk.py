"""Registers and deregisters many volumes, for `volume apply` and `import nomad`.

A request for each volume would be slow. But a server takes only a limited batch, and refuses all of it if a single
volume is wrong. So this module cuts the batches, and finds the wrong volumes, so that they don't stop the others.
"""

from __future__ import annotations

import json
from collections.abc import Callable, Iterable, Iterator, Sequence
from functools import partial
from http import HTTPStatus
from itertools import groupby
from typing import NamedTuple

from volstore.cli.volumes.definitions import CHANGED, SAME, Change, Key, change
from volstore.cli.volumes.operations import wait_for
from volstore.cli.volumes.readings import Readings
from volstore.cli_common.output import show_warnings
from volstore.client import HttpError, OperationFailed, SyncClient, segment
from volstore.client.exchange import keeping_secrets
from volstore.formats.hcl.volume_file import definition
from volstore.http.json.reader import weight_at_most
from volstore.protocol import refusals
from volstore.protocol.volume_facts import FACTS

_MOST_ROWS, _MOST_BYTES, _MOST_VALUES = 400, 300_000, 10_000
"""These bounds keep a request within a server's limits of 1,000 rows, 1 MiB and 20,000 values. They leave a margin,
because an allocation's IDs count twice there, and so does a row with text beyond ASCII. The rows' indexes in `cas` also
fit into a URL of 8 KiB."""
_MOST_CHECKED = 100
"""A server asks the plugins about so many volumes at a time, so a larger request could outlast the client's wait."""
_OF_ONE_VOLUME = (
    HTTPStatus.BAD_REQUEST,
    HTTPStatus.FORBIDDEN,
    HTTPStatus.NOT_FOUND,
    HTTPStatus.CONFLICT,
    HTTPStatus.REQUEST_ENTITY_TOO_LARGE,
    HTTPStatus.REQUEST_URI_TOO_LONG,
)
"""A refusal with one of these statuses may be due to a single volume of the request."""
_NOT_GROWN = (HTTPStatus.NOT_IMPLEMENTED, HTTPStatus.BAD_GATEWAY)
"""These are the further statuses with which a plugin's expansion fails."""

_FACT_NAMES = frozenset(fact.api_name for fact in FACTS)

REMOVED = "-"
_OVERTAKEN = (
    "somebody else has just changed this volume; run the command again with --dry-run to see what would change now"
)


class Outcome(NamedTuple):
    """What happened to a volume. `kind` is a kind of `Change`, or REMOVED. `refusal` is the server's reason, or "" if
    the change was made."""

    kind: str
    name: str
    refusal: str = ""


def register(client: SyncClient, changes: Iterable[Change], readings: Readings | None = None) -> Iterator[Outcome]:
    """Register the volumes. A volume whose change includes no secrets keeps its stored secrets. With `readings`, a
    volume that somebody else has changed meanwhile is refused. Raises ClientError for an error that concerns all
    volumes."""

    def apart(change: Change) -> tuple[str, bool, bool]:
        return change.key[0], change.body.get("Secrets") == {}, change.grows

    for (namespace, _, grows), group in groupby(sorted(changes, key=apart), key=apart):
        # An expansion can fail after its whole request has taken effect, so the request mustn't have other volumes.
        for batch in batches(group, lambda change: change.body, 1 if grows else _MOST_CHECKED):
            yield from _put(client, namespace, batch, readings)


def deregister(client: SyncClient, keys: Iterable[Key], readings: Readings | None = None) -> Iterator[Outcome]:
    """Deregister the volumes. Raises ClientError for an error that concerns all of them."""
    for namespace, id in keys:
        refusal = ""
        delete = partial(client.delete, f"/v1/volume/csi/{segment(id)}", namespace=namespace)
        try:
            _send(delete, [(namespace, id)], readings)
        except HttpError as error:
            if error.status not in _OF_ONE_VOLUME:
                raise
            refusal = _words(error)
        yield Outcome(REMOVED, f"{namespace}/{id}", refusal)


def _send[T](request: Callable[..., T], keys: Sequence[Key], readings: Readings | None) -> T:
    return request() if readings is None else readings.send(keys, request)


def _words(error: HttpError) -> str:
    return _OVERTAKEN if error.reason == refusals.CHANGED else str(error)


def batches[T](
    rows: Iterable[T], body_of: Callable[[T], object] = lambda row: row, most: int = _MOST_ROWS
) -> Iterator[list[T]]:
    """Split volumes or allocations into batches, each of which a server takes in a single request."""
    batch: list[T] = []
    size = values = 0
    for planned in rows:
        text = json.dumps(body_of(planned)).encode()
        weight = weight_at_most(text)
        if batch and (len(batch) == most or size + len(text) > _MOST_BYTES or values + weight > _MOST_VALUES):
            yield batch
            batch, size, values = [], 0, 0
        batch.append(planned)
        size, values = size + len(text), values + weight
    if batch:
        yield batch


def _put(client: SyncClient, namespace: str, batch: Sequence[Change], readings: Readings | None) -> Iterator[Outcome]:
    """Register a batch. A server registers all volumes of a request or none, so a batch that is refused because of a
    single volume is sent again in two halves."""
    volumes = [planned.body for planned in batch]
    put = partial(client.put, "/v1/volumes", {"Volumes": volumes}, namespace=namespace, **keeping_secrets(volumes))
    try:
        answer = _send(put, [planned.key for planned in batch], readings)
    except HttpError as error:
        has_moved = error.reason == refusals.CHANGED and len(batch) == 1
        if has_moved and readings is not None and (again := readings.planned_again(client, batch[0])):
            yield from register(client, [again] if again.kind != SAME else [], readings)
        elif len(batch) == 1 and (error.status in _OF_ONE_VOLUME or (batch[0].grows and error.status in _NOT_GROWN)):
            yield from (Outcome(planned.kind, planned.name, _words(error)) for planned in batch)
        elif error.status in _OF_ONE_VOLUME:
            middle = len(batch) // 2
            for half in (batch[:middle], batch[middle:]):
                yield from _put(client, namespace, half, readings)
        else:
            raise
        return
    show_warnings(answer["Warnings"])
    rows = {row["ID"]: definition(row) for row in answer["Volumes"]}
    for planned in batch:
        row = rows.get(planned.key[1])
        if (
            planned.grows
            and row is not None
            and row.get("RequestedCapacityMin") != planned.body["RequestedCapacityMin"]
        ):
            try:
                row = _once_grown(client, planned.key)
            except OperationFailed as error:
                yield Outcome(planned.kind, planned.name, f"its disk hasn't grown: {error}")
                continue
        yield Outcome(planned.kind, planned.name, _not_taken(planned, row))


def _once_grown(client: SyncClient, key: Key) -> dict[str, object]:
    """Wait for the volume's latest expansion, and return the volume's definition after it. A register waits only a few
    seconds for the driver, and until the disk has grown the volume keeps its old minimum. Raises OperationFailed."""
    namespace, id = key
    operations = client.get("/v1/volumes/operations", namespace=namespace, volume_id=id)
    if expansions := [operation["ID"] for operation in operations if operation["Kind"] == "expand"]:
        wait_for(client, expansions[-1])
    return definition(client.get(f"/v1/volume/csi/{segment(id)}", namespace=namespace))


def _not_taken(wanted: Change, row: dict[str, object] | None) -> str:
    """Say which wanted changes the server has ignored without refusing them, such as new topologies of an existing
    volume. Returns "" if it took them all."""
    if wanted.kind != CHANGED or row is None:
        return ""
    # The server's answer has no facts, so they can't be compared.
    shown = {name: value for name, value in wanted.body.items() if name not in _FACT_NAMES}
    left = change(shown, row, hidden=True)
    if left.kind != CHANGED:
        return ""
    if left.body.get("Capacity") not in (None, row.get("Capacity")):
        return f"its plugin gave it {row.get('Capacity')} bytes: take capacity out of its file, and use capacity_min"
    return f"it exists, and stays: {', '.join(left.differences)}; deregister it first"
