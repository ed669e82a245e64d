"""Reads what a service asks of Docker and podman: in its command, in its scripts, and in the clients that they run."""

from __future__ import annotations

import contextlib
import os
import re
import shlex
import shutil
from collections.abc import Collection, Iterator, Sequence
from pathlib import Path

from volstore.linux.process import cgroups
from volstore.run import images
from volstore.run.engines import Facts
from volstore.run.service import Service

_SOURCE = re.compile(r"(?:^| )(?:-[ditPq]*v[ =]?|--volume[ =]|--mount[ =](?:\S*,)?(?:src|source)=)([\w.-]+)")
_NAME = re.compile(r" --name[ =](\S+)")
_POLICY = re.compile(r" --restart[ =](always|unless-stopped|on-failure)")
_SECRET = re.compile(r"\b([A-Z_]*(?:PASSWORD|PASSWD|SECRET|SECRET_KEY|TOKEN))=(?![\s$]|[\"']\$|$)")
_VERB = r"\b(?:run|start|(?<!network )(?<!volume )create|compose)"
_STARTS = re.compile(rf"(?<![\w.-])(docker|podman)(?:-compose|[\s\"'}}].*?{_VERB})\b", re.I)
_MOST_SCRIPTS, _LONGEST_SCRIPT = 16, 1 << 16


def _before_image(command: Sequence[str]) -> Sequence[str]:
    """Return the words of a `docker run` or `podman run` before the image, or none for any other command."""
    return command[: -len(rest)] if command and (rest := images.from_image_on(command)) else ()


def volume_named_in(command: Sequence[str], volumes: Collection[str]) -> str:
    """Return the first of the volumes that a `docker run` or `podman run` mounts by its name, or ""."""
    named = _SOURCE.findall(" ".join(_before_image(command)))
    return next((name for name in named if name in volumes), "")


def without_unsafe_policy(command: Sequence[str], volumes: Collection[str]) -> Sequence[str]:
    """Return the command, with the restart policy of a `docker run` or `podman run` turned off if it is unsafe.

    Without --name, each turn makes a further container, and the engine would bring the earlier ones back beside it.
    A container that names its volume would come back even on a standby, where the service's path is blocked.
    """
    options = " ".join(_before_image(command))
    if not _POLICY.search(options) or (_NAME.search(options) and not volume_named_in(command, volumes)):
        return command
    return with_option(command, "--restart=no")


def doubts_about(service: Service) -> Iterator[str]:
    """Describe what a unit with this command line would do against its owner's likely wishes."""
    if secret := _SECRET.search(" ".join(service.command)):
        yield f"every user of this host can read {secret[1]} in the command line: pass it in a file, as with --env-file"
    if not (words := _before_image(service.command)):
        return
    options, is_podman = " ".join(words), Path(words[0]).name == "podman"
    # A killed podman leaves its container behind in spite of --rm.
    cure = "--replace" if is_podman else "--rm"
    if (name := _NAME.search(options)) and not {cure, f"{cure}=true"} & set(words):
        cure += " in place of --restart" if _POLICY.search(options) and not is_podman else ""
        yield f"a later start on this host fails if the name {name[1]} is still taken by this container: add {cure}"
    if service.may_differ:
        yield (
            "with --may-differ, this host also serves if its container has another folder or path than the last "
            "holder's, which may be empty: check the mounts, and try a move"
        )


def with_option(command: Sequence[str], option: str) -> Sequence[str]:
    """Return a `docker run` or `podman run` with a further option, which overrides the earlier ones."""
    end = len(before := _before_image(command)) - (before[-1] == "--")
    return [*command[:end], option, *command[end:]]


def text_of(service: Service) -> str:
    """Return the service's command and its --on-start, followed by the scripts that they name. Files on the volumes
    aren't read, because their storage may hang."""
    words = shutil.which(service.command[0]) or service.command[0], *service.command[1:]
    texts = [f"{(shlex.join if images.named_in(words) else ' '.join)(words)}\n{service.on_start}"]
    for text in texts:
        for file in map(Path, dict.fromkeys(re.findall(r"[\w./-]+", text))):
            if len(texts) > _MOST_SCRIPTS or any(map(file.is_relative_to, filter(None, service.paths.values()))):
                continue
            with contextlib.suppress(OSError):  # Most words name no file.
                if file.is_file() and 0 < file.stat().st_size <= _LONGEST_SCRIPT:
                    content = file.read_text(errors="replace")
                    is_script = content.startswith("#!") or (text is texts[0] and "\0" not in content)
                    content = re.sub(r"(?m)^\s*#.*|\\\n", "", content)
                    texts += [content] if is_script and content not in texts else []
    return "\n".join(texts)


def engines_in(text: str) -> set[str]:
    return {name.lower() for name in _STARTS.findall(text)}


def images_in(text: str, of_project: Sequence[str]) -> list[str] | None:
    """Return the images that a script starts, or None if it doesn't spell them all out. `of_project` stands for what
    Compose starts, and is empty if that isn't known."""
    found: list[str] = []
    for start in _STARTS.finditer(text):
        try:
            words = shlex.split(text[start.start() :].partition("\n")[0])
        except ValueError:  # A quote is open.
            return None
        named = of_project if start[0].endswith("compose") else images.named_in(words)
        if not named or not all(re.fullmatch(r"[\w./:@-]+", name) for name in named):
            return None
        found += named
    return found


def running_in(cgroup: Path | None) -> set[tuple[str, ...]]:
    """Return the command lines of the `docker run` and `podman run` processes in a cgroup."""
    found = set()
    for pid in cgroups.members(cgroup) if cgroup else ():
        with contextlib.suppress(OSError):  # The process has ended.
            # Reading the command line of a process that waits for dead storage could hang, so its name comes first.
            if Path(f"/proc/{pid}/comm").read_bytes() in (b"docker\n", b"podman\n"):
                found.add(tuple(os.fsdecode(Path(f"/proc/{pid}/cmdline").read_bytes()).split("\0")[:-1]))
    return set(filter(_before_image, found))


def asks_for(command: Sequence[str], each: Facts, volumes: Collection[str]) -> bool:
    """Return whether a `docker run` or `podman run` names one of the volumes, and would start such a container."""
    if not volume_named_in(command, volumes):
        return False
    (image, *arguments), name = images.from_image_on(command), _NAME.search(" ".join(_before_image(command)))
    is_same = images.repository(image) == images.repository(each.image) and (not name or name[1] == each.name)
    return is_same and arguments in ([], each.arguments)
