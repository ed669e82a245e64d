"""Reads what a service asks of Docker and podman: in its command, in its scripts, and in the clients that they run."""

import contextlib
import os
import re
import shlex
import shutil
from collections.abc import Collection, Mapping, Sequence
from pathlib import Path

from volstore.hosts.run.containers import images
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.service import Service
from volstore.linux.process import cgroups

_SOURCE = re.compile(r"(?:^| )(?:-[ditPq]*v[ =]?|--volume[ =]|--mount[ =](?:\S*,)?(?:src|source)=)([\w.-]+)")
_BUILT_IN_NETWORK = re.compile(r"(bridge|default|host|none|private|pasta|slirp4netns|container|ns)(:.*)?")
_POLICY = re.compile(r" --restart[ =](always|unless-stopped|on-failure)")
_VERB = r"\b(?:run|start|(?<!network )(?<!volume )create|compose)"
_STARTS = re.compile(rf"(?<![\w.-])(docker|podman)(?:-compose|[\s\"'}}].*?{_VERB})\b", re.I)
_MOST_SCRIPTS, _LONGEST_SCRIPT = 16, 1 << 16


def before_image(command: Sequence[str]) -> Sequence[str]:
    """Return the words of a `docker run` or `podman run` before the image, or none for any other command."""
    return command[: -len(rest)] if command and (rest := images.from_image_on(command)) else ()


def values_of(command: Sequence[str], *names: str) -> list[str]:
    """Return the values that a `docker run` or `podman run` gives to an option with one of these names."""
    return [value for name, value in images.taken_apart(command)[0] if name in names]


def name_in(command: Sequence[str]) -> str:
    """Return the name that a `docker run` or `podman run` gives to its container, or ""."""
    return next(reversed(values_of(command, "--name")), "")


def networks_in(command: Sequence[str]) -> list[str]:
    """Return the networks that must have been made before a `docker run` or `podman run` can start."""
    found: list[str] = []
    for value in values_of(command, "--network", "--net"):
        # Docker's long form is "name=front,alias=db". podman takes "front:ip=10.0.0.2", and "front,back".
        named = re.findall(r"(?:^|,)name=([^,]+)", value) or value.partition(":")[0].split(",")
        found += [] if _BUILT_IN_NETWORK.fullmatch(value) else named
    return found


def volume_named_in(command: Sequence[str], volumes: Collection[str]) -> str:
    """Return the first of the volumes that a `docker run` or `podman run` mounts by its name, or ""."""
    named = _SOURCE.findall(" ".join(before_image(command)))
    return next((name for name in named if name in volumes), "")


def only_reads(text: str, paths: Mapping[str, str]) -> bool:
    """Return whether a command with its scripts mounts the volumes into containers, and only read-only."""
    sources = "|".join([r"\$\{?VOLSTORE_PATH\w*", *map(re.escape, filter(None, (*paths, *paths.values())))])
    mounts = re.findall(rf"(?<![\w./-])(?:{sources})\b\S*[:=]/\S*", text)
    return bool(mounts) and all(re.search(r"[.:,](ro|read-?only)\b(?!=[0fF])", mount) for mount in mounts)


def without_unsafe_policy(command: Sequence[str], volumes: Collection[str]) -> Sequence[str]:
    """Return the command, with the restart policy of a `docker run` or `podman run` turned off if it is unsafe.

    Without --name, each turn makes a further container, and the engine would bring the earlier ones back beside it.
    A container that names its volume would come back even on a standby, where the service's path is blocked. An old
    podman can't take the policy from an earlier turn's container, which its unit podman-restart would then start.
    """
    policy = _POLICY.search(" ".join(before_image(command)))
    is_lasting = policy and policy[1] != "on-failure" and Path(command[0]).name == "podman"
    if not policy or (name_in(command) and not volume_named_in(command, volumes) and not is_lasting):
        return command
    return with_option(command, "--restart=no")


def detaches_in_own_cgroup(command: Sequence[str]) -> bool:
    """Return whether a `podman run` would leave its container in the command's cgroup, which ends with the command."""
    is_detached = any(re.fullmatch("-[itPq]*d[itPq]*|--detach(=true)?", word) for word in before_image(command))
    return is_detached and "split" in values_of(command, "--cgroups")


def host_name_options(command: Sequence[str], volume: str) -> list[str]:
    """Return the option that gives a service's container the same host name in each turn, unless the command chooses
    where that name comes from. The prefix keeps the name from hiding another container or host."""
    shared = "host$|container:" if Path(command[0]).name == "docker" else "host$"
    is_shared = any(re.match(shared, network) for network in values_of(command, "--network", "--net"))
    is_chosen = is_shared or values_of(command, "-h", "--hostname", "--uts", "--pod", "--pod-id-file")
    return [] if is_chosen else [f"--hostname={host_name_of(volume)}"]


def host_name_of(volume: str) -> str:
    return re.sub("[^a-z0-9]+", "-", f"volstore-{volume}".lower())[:63].strip("-")


def with_option(command: Sequence[str], *options: str) -> Sequence[str]:
    """Return a `docker run` or `podman run` with further options, which override the earlier ones."""
    end = len(before := before_image(command)) - (before[-1] == "--")
    return [*command[:end], *options, *command[end:]]


def text_of(service: Service) -> str:
    """Return the service's command and its --on-start, followed by the files that they name, without comments."""
    return "\n".join(_texts_of(service))


def scripts_of(service: Service) -> str:
    """Return the scripts of a service that starts containers, in a form that all its hosts must have alike. Files with
    settings are left out, because hosts may rightly differ in those."""
    texts = _texts_of(service)
    scripts = [text for text, is_script in texts.items() if is_script and engines_in("\n".join(texts))]
    return "\n".join(" ".join(line.split()) for text in scripts for line in text.splitlines() if line.strip())


def _texts_of(service: Service) -> dict[str, bool]:
    """Return the parts of `text_of`, and say for each whether it is a script. Files on the volumes aren't read, because
    their storage may hang."""
    words = shutil.which(service.command[0]) or service.command[0], *service.command[1:]
    texts = [f"{(shlex.join if images.named_in(words) else ' '.join)(words)}\n{service.on_start}"]
    scripts = set()
    for text in texts:
        for file in map(Path, dict.fromkeys(re.findall(r"[\w./-]+", text))):
            if len(texts) > _MOST_SCRIPTS or any(map(file.is_relative_to, filter(None, service.paths.values()))):
                continue
            with contextlib.suppress(OSError):  # Most words name no file.
                if file.is_file() and 0 < file.stat().st_size <= _LONGEST_SCRIPT:
                    whole = file.read_text(errors="replace")
                    content, has_shebang = re.sub(r"(?m)^\s*#.*|\\\n", "", whole), whole.startswith("#!")
                    if content not in texts and (has_shebang or (text is texts[0] and "\0" not in whole)):
                        texts.append(content)
                        scripts |= {content} if has_shebang or engines_in(content) else set()
    return {text: text in scripts for text in texts}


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
    return set(filter(before_image, found))


def asks_for(command: Sequence[str], each: Facts, volumes: Collection[str]) -> bool:
    """Return whether a `docker run` or `podman run` names one of the volumes, and would start such a container."""
    if not volume_named_in(command, volumes):
        return False
    (image, *arguments), name = images.from_image_on(command), name_in(command)
    is_same = images.repository(image) == images.repository(each.image) and name in ("", each.name)
    return is_same and arguments in ([], each.arguments)
