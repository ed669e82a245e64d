"""A saved plan: the files' definitions without their secrets, the scope, and the changes that the reviewer has seen.

To apply it, the plan is made again. The registry has changed in a way that matters if that plan differs.
"""

from pathlib import Path
from typing import NamedTuple

import msgspec

from volstore.cli.repository.files import Name, Repository, read_objects
from volstore.cli.repository.planning import Entry, Plan, Request, changes_of, name_in
from volstore.common.text import json_text
from volstore.formats.hcl.registry_file import SAVED_PLAN
from volstore.protocol import plans
from volstore.protocol.plans import Definition
from volstore.terminal.arguments import LARGEST_FILE_BYTES, read_file
from volstore.terminal.output import Failed
lazy from volstore.registry.api.plans import secrets

_VERSION = 1


class _Object(msgspec.Struct, rename="pascal", omit_defaults=True):
    """`secrets_in` is the file whose secrets the plan may store."""

    kind: str
    definition: Definition
    secrets_in: str = ""


class _Entry(msgspec.Struct, rename="pascal"):
    kind: str
    name: str
    action: str
    from_: str = msgspec.field(name="From")
    changes: list[Definition]
    hidden: dict[str, str]
    version: str


class _File(msgspec.Struct, rename="pascal", kw_only=True):
    version: int = msgspec.field(name=SAVED_PLAN)
    scope: dict[str, str]
    changes: list[_Entry]
    unchecked: list[str]
    objects: list[_Object]


class Saved(NamedTuple):
    request: Request
    changes: list[Entry]


def _without_secrets(definition: Definition) -> Definition:
    """Empty `Secrets` are no secret, and remove the stored ones."""
    return secrets.hidden(definition) | ({"Secrets": {}} if definition.get("Secrets") == {} else {})


def save(file: Path, repository: Repository, scope: dict[str, str], plan: Plan) -> None:
    """Raises Failed, also if applying the file couldn't be bound to the plan."""
    changes = changes_of(plan)
    if unseen := next((it for it in changes if it["Action"] == plans.UNKNOWN and not it["Hidden"]), None):
        raise Failed("Error: the plan isn't saved, because this token can't see the {Kind} {Name}".format_map(unseen))
    if plan["AtOnce"] < len(changes):
        raise Failed(
            f"Error: the plan isn't saved, because only {plan['AtOnce']} of its {len(changes)} changes can be applied "
            "at once: narrow the scope, or apply without a saved plan"
        )
    written = {name_in(it) for it in changes if set(it["Hidden"].values()) - {plans.SAME}}
    objects = []
    for name, definition in repository.objects.items():
        public = _without_secrets(definition)
        objects.append(_Object(name[0], public, repository.origins[name] * (name in written and public != definition)))
    if any(it.secrets_in == "stdin" for it in objects):
        raise Failed("Error: the plan isn't saved, because it couldn't read its secrets from stdin again: give a file")
    shown = msgspec.convert(changes, list[_Entry])
    content = _File(version=_VERSION, scope=scope, changes=shown, unchecked=plan["Unchecked"], objects=objects)
    try:
        file.write_text(json_text(msgspec.to_builtins(content), indent=2) + "\n", encoding="utf-8")
    except OSError as error:
        raise Failed(f"Error writing {file}: {error.strerror}") from None


def load(path: str) -> Saved | None:
    """Read a saved plan, or return None if this is another file. Raises Failed."""
    text = read_file(path, LARGEST_FILE_BYTES)[0] if Path(path).is_file() else ""
    if f'"{SAVED_PLAN}"' not in text:
        return None
    try:
        content = msgspec.json.decode(text, type=_File)
    except msgspec.DecodeError as error:
        raise Failed(f"Error: the saved plan {path} is damaged: {error}; make the plan again") from None
    if content.version != _VERSION:
        raise Failed(f"Error: another release has saved the plan {path}: make the plan again")
    objects: dict[Name, Definition] = {}
    for it in content.objects:
        name = it.kind, plans.name_of(it.kind, it.definition)
        objects[name] = _with_secrets(name, it) if it.secrets_in else it.definition
    return Saved(Request(objects, content.scope), msgspec.to_builtins(content.changes))


def _with_secrets(name: Name, saved: _Object) -> Definition:
    try:
        found = read_objects([saved.secrets_in], saved.definition.get("Namespace", "")).objects.get(name)
    except Failed as error:
        raise Failed(f"{error.message}; the plan takes the secrets of {' '.join(name)} from that file") from None
    if found is None or _without_secrets(found) != saved.definition:
        raise Failed(f"Error: {saved.secrets_in}, which has secrets for the plan, has changed: make the plan again")
    return found
