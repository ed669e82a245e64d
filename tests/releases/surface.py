"""What a tree offers to programs and scripts, and what of an earlier offer it lacks."""

import json
import re

from tests.releases import trees


def of(tree, folder, python_names):
    """`python_names`: more names to look for, by module. A name may have moved, as long as it can be imported."""
    (folder / "wanted.json").write_text(json.dumps(python_names))
    offered = json.loads(trees.inside(tree, folder, "surface", "wanted.json"))
    trees.volstore(tree, folder, "tls", "ca", "create")
    trees.volstore(tree, folder, "tls", "cert", "create", "--server", "--name", "s1")
    flags = ["--name", "s1"]
    for flag, name in (("ca", "ca.pem"), ("cert", "server-s1.pem"), ("key", "server-s1-key.pem")):
        flags += [f"--tls-{flag}-file", next(folder.rglob(name))]
    with trees.server(tree, folder, *flags) as server:  # Some metrics need a certificate, and one a backup.
        document = server.ask("GET", "/v1/openapi.json")[1]
        assert server.ask("GET", "/v1/operator/snapshot")[0] == 200
        text = server.ask("GET", "/v1/metrics?format=prometheus")[1].decode()
    return {**offered, "routes": _routes(document), "metrics": _metrics(text)}


def _routes(document):
    def fields(schema, path="", within=()):
        if not isinstance(schema, dict):
            return
        if (name := schema.get("$ref", "").rpartition("/")[2]) and name not in within:
            yield from fields(document["components"]["schemas"][name], path, (*within, name))
        for name, inner in schema.get("properties", {}).items():
            yield path + name
            yield from fields(inner, f"{path}{name}.", within)
        alternatives = [*schema.get("anyOf", ()), *schema.get("oneOf", ()), *schema.get("allOf", ())]
        for inner in (schema.get("items"), schema.get("additionalProperties"), *alternatives):
            yield from fields(inner, path, within)

    def carried(message):
        return sorted({name for one in message.get("content", {}).values() for name in fields(one.get("schema"))})

    return {
        f"{method.upper()} {re.sub(r'{.*?}', '{}', path)}": {
            "query and headers": sorted(one["name"] for one in route.get("parameters", ()) if one["in"] != "path"),
            "body": carried(route.get("requestBody", {})),
            "answer": carried(route["responses"].get("200", {})),
        }
        for path, routes in document["paths"].items()
        for method, route in routes.items()
    }


def _metrics(text):
    found = {}
    for name, kind in re.findall(r"^# TYPE (\S+) (\S+)", text, re.MULTILINE):
        labels = " ".join(re.findall(rf"^{name}(?:_bucket)?{{(.*)}} ", text, re.MULTILINE))
        found[name] = {"type": kind, "labels": sorted(set(re.findall(r'(\w+)="', labels)))}
    return found


def breaks(was, now, place):
    """A text for each thing that worked with `was`, and doesn't with `now`."""
    for name, before in was.items():
        here, after = f"{place} / {name}", now.get(name)
        if after is None:
            yield f"{here}: gone"
        elif isinstance(before, dict):
            yield from breaks(before, after, here)
        elif name == "parameters":
            yield from (f"{place}: {text}" for text in _broken_calls(before, after))
        elif name == "required":
            yield from (f"{here} / {one}: new" for one in after if one not in before)
        elif name == "choices" and not (before and after):  # Without choices, any text is taken.
            yield from [f"{here}: only {after}"] if after else []
        elif isinstance(before, list):
            yield from (f"{here} / {one}: gone" for one in before if one not in after)
        elif not _still_fits(name, before, after):
            yield f"{here}: was {before}, is {after}"


def is_named_in(changelog, loss):
    """Whether the changelog names, between backquotes, the thing that a text of `breaks` is about."""
    quoted = " ; ".join(re.findall("`([^`]*)`", " ".join(changelog.split())))
    _, subject, *details = loss.partition(": ")[0].split(" / ")
    subject = re.sub("^volstore |^[A-Z]+ ", "", subject).replace("{}", ":id")
    return all(re.search(rf"(?<![\w.-]){re.escape(name)}(?![\w-])", quoted) for name in (subject, *details[-1:]))


def _still_fits(name, before, after):
    if name == "fewest arguments":
        return after <= before
    if name in ("most arguments", "repeats"):
        return after >= before
    return after == before


def _broken_calls(was, now):
    known = {name for name, _, _ in was}
    optional = {name: is_optional for name, kind, is_optional in now if kind != "POSITIONAL_ONLY"}
    for position, (name, kind, is_optional) in enumerate(was):
        if kind.startswith("VAR_"):
            fits = kind in [other for _, other, _ in now]
        elif kind == "KEYWORD_ONLY":
            fits = name in optional and optional[name] >= is_optional
        else:  # Its position may have a new name, as long as the old one stays as a keyword.
            there, there_kind, there_is_optional = now[position] if position < len(now) else ("", "", False)
            by_name = there == name or (there not in known and there_is_optional and optional.get(name, False))
            fits = there_kind == kind and there_is_optional >= is_optional and by_name
        if not fits:
            yield f"the parameter {name} is gone, has moved, or is required"
    yield from (f"the new parameter {name} is required" for name, _, free in now if not free and name not in known)
