"""Reads and writes the files of all kinds of objects. A file's keys tell its kind, so folders may have any layout.

Volumes, namespaces and policies have Nomad's files. Nomad has none for roles, auth methods and binding rules, so these
are the API's JSON, which every other kind may be too.
"""

import re
from pathlib import PurePath
from typing import NamedTuple

from volstore.common.text import json_text
from volstore.formats.hcl import class_file, fields, json_form, namespace_file, volume_file, writer
from volstore.formats.hcl.doubts import doubts
from volstore.formats.hcl.parser import HclError, Items, Value
from volstore.protocol import plans
from volstore.protocol.plans import Definition

SAVED_PLAN = "VolstorePlan"
"""This key marks a saved plan, which is no file of an object."""
_COMPUTED = ("Hash", "CreateIndex", "ModifyIndex", "CreateTime", "ModifyTime", "RulesJSON")
_OF_THE_API = {
    plans.BINDING_RULE: ("AuthMethod", "BindType", "BindName", "Selector", "Description", "ID"),
    plans.ROLE: ("Policies", "Name", "Description", "ID"),
    plans.POLICY: ("Rules", "Name", "Description", "JobACL"),
    plans.AUTH_METHOD: ("Config", "TokenLocality", "MaxTokenTTL", "TokenNameFormat", "Name", "Type", "Default"),
    plans.PLUGIN: ("Registered", "ID"),
    plans.NAMESPACE: (
        *("Name", "Description", "Quota", "Meta", "Capabilities"),
        *("NodePoolConfiguration", "VaultConfiguration", "ConsulConfiguration"),
    ),
}
_TELLING = {
    **dict.fromkeys(("volume", "volumes", "plugin_id", "external_id"), plans.VOLUME),
    **dict.fromkeys(("authmethod", "bindtype", "bindname", "selector"), plans.BINDING_RULE),
    **dict.fromkeys(("config", "tokenlocality", "maxtokenttl"), plans.AUTH_METHOD),
    "policies": plans.ROLE,
    "rules": plans.POLICY,
    "registered": plans.PLUGIN,
}
"""Each of these keys belongs to the files of only one kind."""
_MARKS: dict[str, Definition] = {plans.PLUGIN: {"Registered": True}, plans.POLICY: {"Rules": ""}}
_OF_POLICIES = {"namespace", "host_volume", "node_pool", "agent", "node", "operator", "quota", "plugin", "sentinel"}
_DESCRIPTION = re.compile(r"\s*# *volstore description:(.*)\n")
"""Nomad's file of a policy has only the rules. So an export puts the description into a comment on the first line."""


class FileError(ValueError):
    """The text names the file, the line and the column, and what would be right."""


class Content(NamedTuple):
    """The kind of a file, its objects, and warnings for the user. The kind of a saved plan is SAVED_PLAN."""

    kind: str
    definitions: list[Definition]
    warnings: list[str]


def parse(source: str, name: str, kind: str = "") -> Content:
    """Parse the file `name`, which must be of this `kind` if one is given. Raises FileError."""
    try:
        content, is_json = json_form.parse_either(source)
        first = content[0] if isinstance(content, list) and content else content
        if is_json and isinstance(first, tuple) and any(item.name == SAVED_PLAN for item in first):
            return Content(SAVED_PLAN, [], [])
        if kind == plans.VOLUME and isinstance(first, tuple) and (other := _told_by(first)) not in ("", kind):
            raise fields.FieldError(
                f"this is no volume's file, and looks like that of a {other}; volstore apply takes all kinds"
            )
        if (kind := kind or _kind_of(first)) == plans.VOLUME:
            found = volume_file.of_content(content, is_json, name)
            return Content(kind, found.volumes, found.warnings)
        if kind == plans.CLASS:
            classes = class_file.of_content(content, is_json, {})
            return Content(kind, classes, doubts(content, name, decodes_as_nomad=False))
        if kind == plans.POLICY and isinstance(content, tuple) and "rules" not in _names(content):
            return Content(kind, [_policy(source, name)], [])
        objects = content if isinstance(content, list) else [content]
        return Content(kind, [it for items in objects for it in _objects(kind, items, is_json)], [])
    except (fields.FieldError, HclError) as error:
        error.place = error.place or (1, 1)
        raise FileError(fields.placed(name, error)) from None


def _names(items: Items) -> set[str]:
    return {item.name.lower() for item in items}


def _told_by(items: Items) -> str:
    """Return the kind that the keys tell, or ""."""
    names = _names(items)
    blocks = {item.name.lower() for item in items if isinstance(item.value, tuple | list)}
    if names >= {"id", "pluginid"}:
        return plans.VOLUME
    if telling := next((kind for name, kind in _TELLING.items() if name in names), ""):
        return telling
    if "class" in blocks or "pluginid" in names:
        return plans.CLASS
    if names & {"id", "type"}:
        return plans.VOLUME
    if any(item.name == "plugin" and len(item.keys) > 1 for item in items):
        return plans.PLUGIN
    if blocks & _OF_POLICIES:
        return plans.POLICY
    return plans.NAMESPACE if names & {"name", "description"} else ""


def _kind_of(items: Value) -> str:
    if not (isinstance(items, tuple) and items):
        raise fields.FieldError("there is no object in it; delete the file if that is what you mean")
    if kind := _told_by(items):
        return kind
    raise fields.FieldError(
        f"the key {fields.cut(items[0].name)} doesn't tell what the file describes: a volume has id and type, a "
        'namespace has name, a policy has blocks such as namespace "NAME", and others are class "NAME" or plugin "ID"',
        items[0].place,
    )


def _policy(source: str, name: str) -> Definition:
    """A policy is named after its file. A name has no dot, so shop.policy.hcl is the policy shop."""
    policy = {"Name": PurePath(name).name.partition(".")[0], "Rules": source}
    if not (found := _DESCRIPTION.match(source)):
        return policy
    try:
        description = json_form.parse_value(found[1])
    except HclError:
        description = None
    if not isinstance(description, str):
        raise fields.FieldError(
            'write the description in quotes: # volstore description: "…"', (found[0].count("\n"), 1)
        )
    return policy | {"Description": description, "Rules": source[found.end() :]}


def _objects(kind: str, items: Value, is_json: bool) -> list[Definition]:
    if not isinstance(items, tuple):
        raise fields.FieldError(f"a {kind} must be an object, not {fields.show(items)}")
    if kind == plans.PLUGIN and not is_json:
        for item in items:
            if len(item.keys) != 2 or item.name != "plugin" or item.value != ():
                raise fields.FieldError('a plugin is an empty block with its ID: plugin "ID" {}', item.place)
        return [{"ID": item.keys[1]} for item in items]
    if kind == plans.NAMESPACE and not (is_json and any(item.name == "Name" for item in items)):
        found = namespace_file.read(items)
    elif is_json:
        found = _of_the_api(kind, items)
    else:
        raise fields.FieldError(f"the file of a {kind} is JSON, as volstore export writes it", items[0].place)
    for field in plans.NAMING.get(kind, ("Name",))[:2]:
        if not (found.get(field) and isinstance(found[field], str)):
            raise fields.FieldError(f"the {kind} needs a text as its {field}", items[0].place if items else None)
    return [found]


def _of_the_api(kind: str, items: Items) -> Definition:
    """The IDs of roles and binding rules are dropped, because a rebuilt registry draws other IDs."""
    known = {name.lower(): name for name in (*_OF_THE_API[kind], *_COMPUTED)}
    found: Definition = {}
    for item in items:
        if (name := known.get(item.name.lower())) is None:
            if not item.value:
                continue  # Nomad's answers have further fields, which are empty unless somebody uses them.
            raise fields.unknown(item, _OF_THE_API[kind], f"a {kind}")
        if name in found:
            raise fields.FieldError(f"{name} is there twice", item.place)
        found[name] = volume_file.plain(item.value, item.place)
    if isinstance(found.get("Policies"), list):
        found["Policies"] = [{"Name": it} if isinstance(it, str) else it for it in found["Policies"]]
    dropped = (*_COMPUTED, "Registered" if kind == plans.PLUGIN else "ID")
    return {name: value for name, value in found.items() if name not in dropped}


def write(kind: str, definition: Definition, *, as_json: bool = False) -> tuple[str, str]:
    """Return the text of an object's file, and the file's suffix. An object that its usual file can't hold, such as a
    policy for a job, is written as the API's JSON."""
    if kind == plans.VOLUME:
        return (volume_file.as_json([definition]), ".json") if as_json else (volume_file.as_hcl(definition), ".hcl")
    if not as_json and kind in _WRITERS and _reads_back(kind, definition, text := _WRITERS[kind](definition)):
        return text, ".json" if json_form.is_json(text) else ".hcl"
    return json_text(_MARKS.get(kind, {}) | definition, indent=4, sort_keys=True) + "\n", ".json"


def _reads_back(kind: str, definition: Definition, text: str) -> bool:
    try:
        return "\r" not in text and parse(text, f"{definition.get('Name')}.hcl")[:2] == (kind, [definition])
    except FileError:
        return False


def _policy_text(policy: Definition) -> str:
    comment = f"# volstore description: {json_text(policy['Description'])}\n" if "Description" in policy else ""
    return comment + str(policy.get("Rules", ""))


_WRITERS = {
    plans.NAMESPACE: namespace_file.as_hcl,
    plans.PLUGIN: lambda plugin: f"plugin {writer.quoted(plugin['ID'])} {{}}\n",
    plans.CLASS: class_file.as_hcl,
    plans.POLICY: _policy_text,
}
