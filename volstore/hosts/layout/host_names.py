"""Gives the parts of a Compose project lasting host names, in an override file beside the Compose file.

Compose reads that file by itself. So the owner's own `docker compose up -d` gives a container the same name as the
service does, which a file that only the service's command names couldn't ensure.
"""

import json
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path

from volstore.common.private_files import replace_private
from volstore.hosts.layout import rules
from volstore.hosts.layout.declarations import Part
from volstore.hosts.run.service import Service

_FILES = tuple(map(Path, ("compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml")))
"""Compose takes the first of these that exists."""
_HEAD = (
    "# `volstore service install` has written this file, because some programs name their folder after the host.\n"
    "# Repeat that install after you add a part to the project, or remove a part.\n"
)


def _override_of(file: Path) -> Path:
    return file.with_suffix(f".override{file.suffix}")


def _is_ours(file: Path) -> bool:
    """A file to which the owner has added anything is the owner's."""
    try:
        head, _, body = file.read_text().partition(_HEAD)
        given = json.loads(body)
        keys = {key for part in given["services"].values() for key in part}
        return not head and given.keys() == {"services"} and keys <= {"hostname", "extra_hosts"}
    except ValueError, LookupError, TypeError, AttributeError:
        return False


def free_override(service: Service, variables: Mapping[str, str], *, is_new: bool) -> Path | None:
    """Return the override file in the present directory, if the install may write it and Compose would read it. A
    service that has run without such a file may have data under its present host names."""
    main, present = next(filter(Path.is_file, _FILES), None), list(filter(Path.exists, map(_override_of, _FILES)))
    if service.compose is None or main is None or present not in ([], [_override_of(main)]):
        return None
    is_chosen = any(word.startswith(("-f", "--file", "--project-dir", "--env-file")) for word in service.compose.prefix)
    is_chosen |= "COMPOSE_FILE" in variables or (
        Path(".env").is_file() and b"COMPOSE_FILE" in Path(".env").read_bytes()
    )
    return None if is_chosen or not (_is_ours(present[0]) if present else is_new) else _override_of(main)


def without(service: Service, override: Path) -> Service:
    """Return the service as it would be without the override file, which may name a part that is gone."""
    end = len(service.compose.prefix) if service.compose else 0
    file = f"--file={override.name.replace('.override', '')}"
    return replace(service, command=(*service.command[:end], file, *service.command[end:]))


def write(override: Path, parts: Sequence[Part]) -> bool:
    """Name these parts, and return whether the file has changed. On the host's network a container has the host's
    /etc/hosts, where programs wouldn't find their own name."""
    services = {
        part.name: {"hostname": name} | ({"extra_hosts": [f"{name}:127.0.0.1"]} if part.shares_network else {})
        for part in parts
        for name in [rules.host_name_for(part)]
    }
    text = _HEAD + json.dumps({"services": services}, indent=2, sort_keys=True) + "\n"
    if not parts:
        override.unlink(missing_ok=True)
    elif not override.exists() or override.read_text() != text:
        replace_private(override, text.encode())
        override.chmod(0o644)
        return True
    return False
