"""Words a plan for a reviewer: only what changes, with the names and the sizes of the files."""

import json
from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator
from difflib import unified_diff
from typing import Any

from volstore.cli.repository.files import Repository
from volstore.cli.repository.planning import Entry, name_in
from volstore.common.text import printable
from volstore.formats.hcl import class_file, volume_file
from volstore.formats.hcl.writer import size_text
from volstore.protocol import plans
from volstore.terminal.output import complain, echo
lazy from volstore.cli.acl.policy_faults import explanation

REFUSED = "refused"
_SIGNS = {
    **dict.fromkeys((plans.CREATE, plans.RESTORE), "+"),
    **dict.fromkeys((plans.UPDATE, plans.MOVE, plans.REPLACE), "~"),
    **dict.fromkeys((plans.DEREGISTER, plans.DELETE), "-"),
    plans.UNKNOWN: "?",
}
_WORDS = {
    plans.CREATE: ("to create", "created"),
    plans.UPDATE: ("to change", "changed"),
    plans.DEREGISTER: ("to deregister", "deregistered"),
    plans.RESTORE: ("to restore", "restored"),
    plans.MOVE: ("to move", "moved"),
    plans.REPLACE: ("to replace", "replaced"),
    plans.DELETE: ("to delete", "deleted"),
    plans.UNKNOWN: ("not compared", "set again"),
    REFUSED: (REFUSED, REFUSED),
    plans.NONE: ("", "unchanged"),
}
_ALWAYS = (plans.CREATE, plans.UPDATE, plans.DEREGISTER)
_OPTIONS = {"FSType": "fs_type", "MountFlags": "mount_flags"}
_KEYS = {
    plans.VOLUME: volume_file.FILE_NAMES | _OPTIONS,
    plans.CLASS: class_file.FILE_NAMES | _OPTIONS,
    plans.NAMESPACE: {"Description": "description", "Meta": "meta", "Capabilities": "capabilities"},
}
_SIZES = ("Capacity", "RequestedCapacityMin", "RequestedCapacityMax", "DefaultSize", "MaxSize")
_ORDERED = ("MountFlags", "Preferred")
_BLOCKS = ("Context", "Parameters", "MountOptions", "Meta")
_NAMED = 5
"""A message about many objects names so many of them."""


def _label(entry: Entry) -> str:
    return str(entry["Name"] if entry["Kind"] == plans.VOLUME else "{Kind} {Name}".format_map(entry))


def _key(entry: Entry, field: str) -> str:
    return _KEYS.get(entry["Kind"], {}).get(field, field)


def _text(value: Any) -> str:
    return "nothing" if value is None else json.dumps(value, ensure_ascii=False)


def _member(value: Any) -> str:
    """A capability, a topology or a role's policy is shown by its values."""
    if not isinstance(value, dict):
        return _text(value)
    if segments := value.get("Segments"):
        return ",".join(f"{key}={text}" for key, text in segments.items())
    return " ".join(map(str, value.values()))


def _differences(key: str, field: str, old: Any, new: Any) -> Iterator[str]:
    """No value is cut, because a reviewer must see what changes."""
    if isinstance(old or new, dict):
        old, new = old or {}, new or {}
        for name in (name for name in sorted(old | new) if old.get(name) != new.get(name)):
            is_list = isinstance(old.get(name) or new.get(name), list)
            yield from _differences(f"{key}.{name}", name * is_list, old.get(name), new.get(name))
    elif old and new and isinstance(old, list) and field not in _ORDERED:
        yield from (f"{key} loses {_member(it)}" for it in old if it not in new)
        yield from (f"{key} gains {_member(it)}" for it in new if it not in old)
    elif isinstance(old or new, list):
        yield f"{key} " + " → ".join(
            "nothing" if it is None else f"[{', '.join(map(_member, it))}]" for it in (old, new)
        )
    elif field in _SIZES:
        yield f"{key} " + " → ".join(_size(it) if it else "nothing" for it in (old, new))
    else:
        yield f"{key} {_text(old)} → {_text(new)}"


def _size(number: int) -> str:
    """Take the unit that the file has probably had, and that loses no byte."""
    decimal = (
        f"{number // 1000**power}{'kMGTP'[power - 1]}B" for power in range(5, 0, -1) if number % 1000**power == 0
    )
    return min(str(size_text(number)), next(decimal, str(number)), key=len)


def _lines(entry: Entry) -> Iterator[str]:
    action, former = entry["Action"], entry["From"]
    details, rules = [], list[str]()
    if former:
        details.append("brings the kept volume back" if former == entry["Name"] else f"moves here from {former}")
    elif action == plans.REPLACE:
        details.append("gets another disk")
    for change in entry["Changes"] if action != plans.CREATE else ():
        field, old, new = change["Field"], change["Old"], change["New"]
        if field == "Rules":
            rules = [*unified_diff((old or "").splitlines(), (new or "").splitlines(), n=1, lineterm="")][2:]
            details.append("rules" if rules else "the ends of its lines")
        else:
            details += _differences(_key(entry, field), field, old, new)
    for name, found in sorted(entry["Hidden"].items()) if action != plans.CREATE else ():
        what = "secret mount_flags" if name == "MountFlags" else _key(entry, name)
        details += {plans.DIFFERS: [f"{what} changed"], plans.UNKNOWN: [f"{what} not compared"]}.get(found, [])
    yield f"{_SIGNS[action]} {_label(entry)}{': ' * bool(details)}{', '.join(details)}"
    yield from (f"    {line}" for line in rules if not line.startswith("@@"))


def show(entries: Iterable[Entry]) -> None:
    lines = [line for entry in entries if entry["Action"] in _SIGNS and not entry["Error"] for line in _lines(entry)]
    if lines:
        echo("\n".join(map(printable, lines)))


def _warnings(entry: Entry) -> Iterator[str]:
    yield from entry["Warnings"]
    if kept := [_key(entry, field) for field in entry["Kept"]]:
        blocks = [f"{_key(entry, field)} {{}}" for field in entry["Kept"] if field in _BLOCKS]
        cure = f"write {' and '.join(blocks)}" if len(blocks) == len(kept) else "apply with --prune"
        yield f"it keeps its {' and '.join(kept)}, which its file leaves out; to remove that, {cure}"


def complain_of(entries: list[Entry], unchecked: list[str], repository: Repository) -> None:
    for text in unchecked:
        complain(f"Not checked with this token: {text}")
    _complain("Warning", ((it, text) for it in entries if not it["Error"] for text in _warnings(it)), repository)
    _complain("Error", ((it, it["Error"]) for it in entries if it["Error"]), repository)


def _complain(word: str, texts: Iterable[tuple[Entry, str]], repository: Repository) -> None:
    """Print each cause once. Texts have the same cause if they differ only in where they name their own volume."""
    by_cause: defaultdict[str, list[tuple[Entry, str]]] = defaultdict(list)
    for entry, text in texts:
        id = entry["Name"].rpartition("/")[2]
        by_cause[text.replace(f": {id}:", ":").replace(f"volume {id} ", "volume ", 1)].append((entry, text))
    for (entry, text), *others in by_cause.values():
        names = [_label(other) for other, _ in others[:_NAMED]] + ["…"] * (len(others) > _NAMED)
        more = f" (and likewise {len(others)} more: {', '.join(names)})" if others else ""
        file, place = repository.origins.get(name_in(entry), ""), repository.place(name_in(entry), text)
        is_unclear = entry["Kind"] == plans.POLICY and "failed to parse rules" in text and file in repository.texts
        if is_unclear and (fault := explanation(repository.texts[file], file)):
            complain(f"{word}: {_label(entry)}: {fault}{more}")
        else:
            complain(f"{word}: {_label(entry)}: {text}{f' [{place}]' if place else ''}{more}")


def counted(entries: Iterable[Entry], repository: Repository) -> Counter[str]:
    listed = {name_in(entry): REFUSED if entry["Error"] else entry["Action"] for entry in entries}
    return Counter((dict.fromkeys(repository.objects, plans.NONE) | listed).values())


def to_do(counts: Counter[str]) -> str:
    said = (f"{counts[it]} {word}" for it, (word, _) in _WORDS.items() if word and (counts[it] or it in _ALWAYS))
    return f"{', '.join(said)}; nothing was changed"


def as_done(counts: Counter[str], left: int) -> str:
    said = [f"{counts[action]} {word}" for action, (_, word) in _WORDS.items() if counts[action]]
    return ", ".join(said + [f"{left} not done"] * bool(left))


def document(entries: list[Entry], unchecked: list[str], done: list[Entry], repository: Repository) -> dict[str, Any]:
    """The output of --json. It lists all objects that don't simply match their files, and the volumes apart."""
    counts, finished = counted(entries, repository), set(map(name_in, done))
    rows: list[Entry] = [
        it | {"Done": name_in(it) in finished, "File": repository.origins.get(name_in(it), "")} for it in entries
    ]
    return {
        "Counts": {action: counts[action] for action in _WORDS},
        "Objects": [row for row in rows if row["Kind"] != plans.VOLUME],
        "Unchecked": unchecked,
        "Volumes": [
            row | dict(zip(("Namespace", "ID"), row["Name"].split("/", 1), strict=True))
            for row in rows
            if row["Kind"] == plans.VOLUME and "/" in row["Name"]
        ],
    }
