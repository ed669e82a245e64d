"""Writes volstore/registry/ui/answers.d.ts from the OpenAPI document: `make docs`.

The file has the schemas that the console's modules name, and the schemas to which those refer.
"""

import json
import re
from pathlib import Path
from typing import Any

from tests.registry.api.operator.helpers import OneNode
from volstore.registry.api.operator.endpoints import operator_routes
from volstore.registry.api.routes import ROUTES
from volstore.registry.http.server.openapi import document

FILE = Path(__file__).parents[3] / "volstore/registry/ui/answers.d.ts"
_HEAD = (
    "/** The API's answers. `make docs` writes this file from /v1/openapi.json, so don't edit it. It isn't served. */\n"
)
_NAMED = re.compile(r"answers\.js'\)\.(\w+)")
_REFERRED = re.compile(r"#/components/schemas/([\w.]+)")


def declarations() -> str:
    schemas = document((*ROUTES, *operator_routes(OneNode())), "")["components"]["schemas"]
    waiting = {name for file in FILE.parent.rglob("*.js") for name in _NAMED.findall(file.read_text(encoding="utf-8"))}
    assert waiting <= schemas.keys(), f"the console names schemas that the API lacks: {waiting - schemas.keys()}"
    needed = set()
    while waiting:
        needed.add(name := waiting.pop())
        waiting |= set(_REFERRED.findall(json.dumps(schemas[name]))) - needed
    return "\n".join([_HEAD, *(_interface(name, schemas[name]) for name in sorted(needed))])


def _interface(name: str, schema: dict[str, Any]) -> str:
    lines = []
    for field, value in schema["properties"].items():
        is_always_sent = field in schema["required"] or "default" in value
        lines.append(f"  {field}{'' if is_always_sent else '?'}: {_type(value)}\n")
    return f"export interface {name} {{\n{''.join(lines)}}}\n"


def _type(schema: dict[str, Any]) -> str:
    match schema:
        case {"$ref": str(reference)}:
            return reference.rpartition("/")[2]
        case {"anyOf": choices}:
            return " | ".join(sorted(map(_type, choices), key=lambda text: (text == "null", text)))
        case {"type": "array", "prefixItems": items}:
            return f"[{', '.join(map(_type, items))}]"
        case {"type": "array"}:
            items = schema.get("items", {})
            return f"({_type(items)})[]" if "anyOf" in items else f"{_type(items)}[]"
        case {"type": "object"}:
            return f"Record<string, {_type(schema.get('additionalProperties', {}))}>"
        case {"type": "integer"}:
            return "number"
        case {"type": str(plain)}:
            return plain
    return "unknown"
