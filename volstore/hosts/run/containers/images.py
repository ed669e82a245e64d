"""Finds out which versions of the service's images this host would start."""

import re
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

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
    return taken_apart(command)[1]


def taken_apart(command: Sequence[str]) -> tuple[list[tuple[str, str]], list[str]]:
    """Return the options of a `docker run` or `podman run` that have values, and the words from the image on."""
    words, options = iter(command[2:] if "container" in command[1:2] else command[1:]), list[tuple[str, str]]()
    if Path(command[0]).name not in ("docker", "podman") or next(words, "") != "run" or "--rootfs" in command:
        return [], []
    for word in words:
        if not word.startswith("-"):
            return options, [word, *words]
        if (found := re.fullmatch(r"(?s)(--[\w-]+|-[ditPq]*\w)(=?)(.*)", word)) and not _SWITCH.fullmatch(found[1]):
            options.append((re.sub(r"^-\w*(\w)$", r"-\1", found[1]), found[3] or ("" if found[2] else next(words, ""))))
    return [], []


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
