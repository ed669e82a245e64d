"""Converts Nomad's specification of node pools (`node_pool "NAME" { … }`), in HCL or JSON, to the API's form."""

from __future__ import annotations

from typing import Any

from volstore.formats.hcl import json_form, parser
from volstore.formats.hcl.fields import (
    FieldError,
    Schema,
    merged,
    only_item,
    read_fields,
    show,
    text,
    text_map,
    unknown,
)
from volstore.formats.hcl.parser import HclError, Item, Items


class PoolFileError(ValueError):
    """The file can't be read.

    The text names the file, the line and column if they are known, and what would be right.
    """


def parse(source: str, name: str) -> list[dict[str, Any]]:
    """Return the pools of a file, which must have at least one.

    Errors refer to the file as `name`. Raises PoolFileError.
    """
    try:
        items = json_form.parse(source, last_commas=True) if json_form.is_json(source) else parser.parse(source)
        pools = [pool for item in items for pool in _pools(item)]
    except (HclError, FieldError) as error:
        place = "" if error.place is None else ":{}:{}".format(*error.place)
        raise PoolFileError(f"{name}{place}: {error}") from None
    if not pools:
        raise PoolFileError(f'{name}: no node pool: write node_pool "NAME" {{ … }}')
    return pools


def _pools(item: Item) -> list[dict[str, Any]]:
    if item.name != "node_pool":
        raise unknown(item, ("node_pool",), "the file")
    if not isinstance(item.value, tuple):
        raise FieldError('expected a block: node_pool "NAME" { … }', item.place)
    if len(item.keys) == 1:  # In JSON, and optionally in HCL, the pools' names are the keys of an object.
        return [_pool(named.name, named.value, named) for named in item.value]
    return [_pool(item.keys[1], item.value, item)]


def _pool(name: str, value: object, item: Item) -> dict[str, Any]:
    if not isinstance(value, tuple) or len(item.keys) > 2:
        raise FieldError('expected a block: node_pool "NAME" { … }', item.place)
    return {"Name": name, **read_fields(value, _POOL, "a node pool")}


def _scheduler(group: list[Item]) -> dict[str, Any]:
    items: Items = merged(group)
    return read_fields(items, _SCHEDULER, "a scheduler's configuration")


def _flag(group: list[Item]) -> bool:
    item = only_item(group)
    flags = {True: True, False: False, "true": True, "false": False}
    if not isinstance(item.value, bool | str) or item.value not in flags:
        raise FieldError(f"{item.name} is true or false, not {show(item.value)}", item.place)
    return flags[item.value]


_SCHEDULER: Schema = {
    "scheduler_algorithm": ("SchedulerAlgorithm", text),
    "memory_oversubscription_enabled": ("MemoryOversubscriptionEnabled", _flag),
}
_POOL: Schema = {
    "description": ("Description", text),
    "meta": ("Meta", text_map),
    "node_identity_ttl": ("NodeIdentityTTL", text),
    "scheduler_config": ("SchedulerConfiguration", _scheduler),
}
