"""Finds out which versions of the service's images this host would start, and fetches those that it lacks."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection, Mapping

from volstore.run.service import Service


def _repository(name: str) -> str:
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", name, count=1)


def versions(of_holder: Collection[str], own: Collection[str], ids: Mapping[str, str]) -> dict[str, str]:
    """Return for each image's name the version that this host would start, or "" if it lacks the image. `own` are the
    names in this host's Compose file, and `ids` has the images that are here.

    A Compose file that names another tag starts that tag, even on a host that has the holder's image too.
    """
    others = {_repository(name): name for name in own if name not in of_holder}
    found = {name: ids.get(name, "") for name in (*of_holder, *own)}
    for name in of_holder:
        if name not in own and (instead := others.get(_repository(name))):
            found[name] = ids.get(instead, instead)
    return found


def pull_missing(service: Service) -> str:
    """Pull the images of a Compose project that this host lacks, and show the progress. Returns why that has failed, or
    "". An image that is here already stays as it is, because a newer version would differ from the holder's."""
    command = service.compose
    if command is None or "compose" not in command.prefix[1:2]:
        return ""
    engine, variables = command.prefix[0], service.variables(service.paths)
    asked = [*command.prefix, "config", "--images", *command.parts]
    listed = subprocess.run(asked, capture_output=True, text=True, errors="replace", env=variables)
    if listed.returncode:
        return f"the Compose file can't be read: {listed.stderr.strip()}"
    failed = [
        name
        for name in sorted(set(listed.stdout.split()))
        if subprocess.run([engine, "image", "inspect", "--", name], capture_output=True).returncode
        and subprocess.run([engine, "pull", "--", name]).returncode
    ]
    return f"these images can't be pulled: {', '.join(failed)}" if failed else ""
