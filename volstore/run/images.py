"""Finds out which versions of the service's images this host would start, and fetches those that it lacks."""

from __future__ import annotations

import re
import subprocess
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from volstore.run.service import Service

_SWITCH = re.compile(
    "-[ditPq]+|--(detach|disable-content-trust|env-host|http-proxy|init|interactive|no-[a-z]+|oom-kill-disable|passwd"
    "|privileged|publish-all|quiet|read-only(-tmpfs)?|replace|rmi?|sig-proxy|tls-verify|tty|unsetenv-all|use-api-socket)"
)
"""The options of `docker run` and `podman run` that take no value."""


def named_in(command: Sequence[str]) -> list[str]:
    """Return the image of a `docker run` or `podman run` in a list, which is empty for any other command."""
    return from_image_on(command)[:1]


def from_image_on(command: Sequence[str]) -> list[str]:
    """Return the image of a `docker run` or `podman run` and the arguments after it, or [] for any other command."""
    words = iter(command[2:] if "container" in command[1:2] else command[1:])
    if Path(command[0]).name not in ("docker", "podman") or next(words, "") != "run" or "--rootfs" in command:
        return []
    for word in words:
        if not word.startswith("-"):
            return [word, *words]
        if re.fullmatch(r"--[\w-]+|-[ditPq]*\w", word) and not _SWITCH.fullmatch(word):
            next(words, "")
    return []


def short_name(name: str) -> str:
    """Leave out what podman adds to an image's name."""
    return re.sub(r"^(localhost|docker\.io(/library)?)/|:latest$", "", name)


def repository(name: str) -> str:
    """Leave out the version too."""
    return re.sub(r"(:[^/@]*)?(@.*)?$", "", short_name(name))


def bare_name(name: str) -> str:
    """Leave out the registry too, so that an image from a mirror has the same name."""
    return repository(name.removeprefix("sha256:")).rpartition("/")[2]


def versions(of_holder: Collection[str], own: Collection[str], ids: Mapping[str, str]) -> dict[str, str]:
    """Return for each image's name the version that this host would start, or "" if it lacks the image. `own` are the
    names in this host's Compose file or command, and `ids` has the images that are here.

    A host that names another tag starts that tag, even if it has the holder's image too.
    """
    others = {repository(name): name for name in own if name not in of_holder}
    found = {name: ids.get(name, "") for name in (*of_holder, *own)}
    for name in of_holder:
        if name not in own and (instead := others.get(repository(name))):
            found[name] = ids.get(instead, instead)
    return found


def pull_missing(service: Service) -> str:
    """Pull the images of the service that this host lacks, and show the progress. Returns why that has failed, or
    "". An image that is here already stays as it is, because a newer version would differ from the holder's."""
    engine, command, names = service.command[0], service.compose, named_in(service.command)
    if command is not None and "compose" in command.prefix[1:2]:
        asked, variables = [*command.prefix, "config", "--images", *command.parts], service.variables(service.paths)
        listed = subprocess.run(asked, capture_output=True, text=True, errors="replace", env=variables)
        if listed.returncode:
            return f"the Compose file can't be read: {listed.stderr.strip()}"
        names = listed.stdout.split()
    failed = [
        name
        for name in sorted(set(names))
        if subprocess.run([engine, "image", "inspect", "--", name], capture_output=True).returncode
        and subprocess.run([engine, "pull", "--", name]).returncode
    ]
    return f"these images can't be pulled: {', '.join(failed)}" if failed else ""
