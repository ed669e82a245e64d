"""Says whether the data of a service's containers lies on the service's volumes, and how to save it if it doesn't.

`service install` refuses what declarations show (volstore/hosts/layout/). These rules are for scripts, for an image
that has changed under its name, and for units of earlier releases. They are pure functions. `_RULES` lists what is
looked for, and survey.py gathers the `View` that the rules judge.
"""

from collections.abc import Callable, Collection, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Any, NamedTuple

from volstore.hosts.run.containers.inspection import Facts
from volstore.linux.engines.containers import Container
from volstore.protocol.work import LINKED_AWAY

FILLING_SECONDS = 10.0
"""A container gets so many seconds to show where it keeps its data."""
_SCRATCH = ("/tmp", "/var/tmp", "/run", "/var/run", "/var/cache", "/var/log")
"""By the Filesystem Hierarchy Standard, a program keeps no data of its users there."""


class View(NamedTuple):
    """What is known about a service's containers at the date `now`.

    - `paths` has the path of each volume that some container must mount.
    - `shown` has each container that was seen running. It maps the container's mount points to the volume, or the
      folder in it, that the kernel shows there, such as "db/pg".
    - `filled` names the containers' unnamed volumes that have files.
    - `held` is like an entry of `shown`, for the last holder's `docker run`, which had one of the `held_images`.
    - `is_guarded` says that this host's declarations differ from the last holder's, and that the owner hasn't allowed
      that. Only then does a volume count as lacking although a container has it somewhere.
    - `accepted` are the findings that the owner has accepted.
    """

    paths: Mapping[str, str]
    containers: Sequence[Facts]
    shown: Mapping[Container, Mapping[str, str]]
    filled: Collection[str] = ()
    now: float = 0
    held: Mapping[str, str] = {}
    held_images: Collection[str] = ()
    is_guarded: bool = False
    accepted: Collection[str] = ()

    def volumes_in(self, each: Facts) -> dict[str, str]:
        """Return the volume at each of a container's mount points."""
        return {point: volume_of(source) for point, source in self.shown.get(each.container, {}).items()}


class Verdict(NamedTuple):
    """The first four fields are as in protocol/work.py. `lacking` are the volumes in whose place the containers would
    serve an empty folder. `is_in_doubt` says that the mounts are right, but that an unnamed volume may yet get data."""

    misplaced: str = ""
    would_delete: bool = False
    finding: str = ""
    lies_in: str = ""
    lacking: Sequence[str] = ()
    is_in_doubt: bool = False


def volume_of(source: str) -> str:
    return source.partition("/")[0]


def unmounted(volume: str) -> str:
    """Return the finding that no container mounts a volume."""
    return f"unmounted {volume}"


def verdict_on(view: View) -> Verdict | None:
    """Return the first finding that the owner hasn't accepted, or an empty verdict. Returns None if it is too early."""
    if not any(each.container in view.shown for each in view.containers):
        return None
    verdicts = (verdict for rule in _RULES for verdict in rule(view))
    return next((each for each in verdicts if each is None or each.finding not in view.accepted), Verdict())


def _hidden_folders(view: View) -> Iterator[Verdict]:
    """Find a volume of the engine that lies over a folder of the service's volume, as an image's VOLUME may."""
    for each in view.containers:
        volumes = view.volumes_in(each)
        for mount in (one for one in _writable(view, each) if one.get("Driver") == "local"):
            target = Path(mount["Destination"])
            above = [volumes[str(at)] for at in target.parents if str(at) in volumes]
            if above and str(target) not in volumes:
                text = f"a local volume hides volume {above[0]} at {target} in the container {each.name}"
                yield _found(view, each, str(target), text, f"hidden {target}")._replace(
                    would_delete=each.is_removed and mount in each.unnamed_volumes,
                    lacking=above[:1] if view.is_guarded else (),
                )


def _links_that_leave(view: View) -> Iterator[Verdict]:
    """Find a bind of the service's path at which the kernel shows no volume, because a link leads out of the volume.
    The kernel shows another mount point than the bind names if the image has a link there."""
    for each in (one for one in view.containers if one.is_alive and one.container in view.shown):
        shown = view.shown[each.container]
        for mount in _writable(view, each):
            source, target = Path(mount.get("Source", "")), str(Path(mount["Destination"]))
            meant = {str(id / source.relative_to(at)) for id, at in view.paths.items() if at and _is_in(source, [at])}
            if meant and meant.isdisjoint(shown.values()) and target not in shown and not is_scratch(target):
                text = f"a link leads {source} out of the volume, and the container {each.name} writes there"
                cure = "Stop the service, and replace that link by a folder with the data, or bind the link's target"
                yield Verdict(f"{text}. {cure}", would_delete=True, finding=f"{LINKED_AWAY} {target}")


def _unmounted_volumes(view: View) -> Iterator[Verdict | None]:
    """Find the volumes that no container has, and that no container has asked for."""
    mounted = {volume for each in view.containers for volume in view.volumes_in(each).values()}
    lacking = [
        id
        for id, path in view.paths.items()
        if id not in mounted
        and unmounted(id) not in view.accepted
        and not any(_asks(each, id, path) for each in view.containers)
    ]
    if not lacking:
        return
    # A container that has yet to run may reach the volume through one of the engine's named volumes.
    waiting = [each for each in view.containers if each.container not in view.shown]
    if any(mount.get("Driver") == "local" for each in waiting for mount in each.mounts):
        yield None
    elsewhere = (
        (each, mount["Destination"])
        for each in view.containers
        for mount in _writable(view, each)
        if mount["Destination"] not in view.shown.get(each.container, ())
    )
    each, place = next(elsewhere, (view.containers[0], "PATH"))
    text = f"no container mounts volume {lacking[0]}, which is at {view.paths[lacking[0]] or '$VOLSTORE_PATH'}"
    yield _found(view, each, place, text, unmounted(lacking[0]))._replace(lacking=lacking)


def _other_paths(view: View) -> Iterator[Verdict]:
    """Find a path at which the last holder's container had a volume, and at which this host's has something else. Only
    an image that the last holder didn't have may do without all of a volume's paths."""
    each = view.containers[0]
    own = view.shown.get(each.container, {})
    mounted = {mount["Destination"]: "" for mount in each.mounts} | dict(own)
    for volume in view.paths if view.is_guarded else ():
        had = {place: source for place, source in view.held.items() if volume_of(source) == volume}
        linked = _through_links(each, own, volume, view.paths[volume])
        wrong = [place for place, source in had.items() if mounted.get(place, source) != source and place not in linked]
        if wrong or (had and had.keys().isdisjoint(own) and each.image_id in view.held_images):
            place = min(wrong or had)
            text = f"the container {each.name} lacks {had[place]} at {place}, where the last holder's had it"
            yield _found(view, each, place, text, f"other {place}")._replace(lacking=[volume])


def _filled_unnamed_volumes(view: View) -> Iterator[Verdict | None]:
    """Find an unnamed volume with files. A new image that fills such a volume around the last holder's path has begun
    afresh, as PostgreSQL 18 does after 17."""
    is_in_doubt = False
    for each in view.containers:
        # `_hidden_folders` names a volume that lies over a folder of the service's.
        for mount in (one for one in for_data(each) if not _is_in(one["Destination"], view.volumes_in(each))):
            place, is_update = mount["Destination"], view.is_guarded and each.image_id not in view.held_images
            lacking = sorted({volume_of(view.held[at]) for at in view.held if is_update and _is_in(at, [place])})
            if mount["Name"] in view.filled:
                text = f"the container {each.name} has files in an unnamed volume at {place}"
                yield _found(view, each, place, text, f"unnamed {place}")._replace(lacking=lacking)
            elif abs(view.now - each.started) < FILLING_SECONDS:
                is_in_doubt = True
                if lacking:
                    yield None
    if is_in_doubt:
        yield Verdict(is_in_doubt=True)


_RULES: Sequence[Callable[[View], Iterator[Verdict | None]]] = (
    _hidden_folders,
    _links_that_leave,
    _unmounted_volumes,
    _other_paths,
    _filled_unnamed_volumes,
)


def is_scratch(place: str) -> bool:
    return _is_in(place, _SCRATCH)


def for_data(each: Facts) -> list[Mapping[str, Any]]:
    """Return a container's unnamed volumes that may have data."""
    some = (mount for mount in each.unnamed_volumes if not is_scratch(mount["Destination"]))
    return sorted(some, key=lambda mount: mount["Destination"])


def _found(view: View, each: Facts, place: str, text: str, finding: str) -> Verdict:
    """Describe data that lies at a path in a container, and not on the service's volumes."""
    engine = each.container.engine
    names = [mount["Name"] for mount in for_data(each) if mount["Destination"] == place and not each.is_removed]
    lies_in = next((f"{engine} volume {name}" for name in names if name in view.filled), "")
    where = f". That data lies in the {lies_in}. Save it" if lies_in else ". Before the container stops, save its data"
    cure = (
        f"{where} with a dump, or with {engine} cp {each.name}:{place} DIRECTORY. Then bind the service's path at "
        f"{place}, and restore the data. For a mere cache, use a tmpfs"
    )
    return Verdict(text + cure, each.is_removed, finding, lies_in)


def _writable(view: View, each: Facts) -> list[Mapping[str, Any]]:
    """Return the writable mounts, beginning with the volumes that have files, because a verdict names only one mount.
    Docker lists the mounts in changing orders, and each new text of a verdict would be an entry in the log."""
    writable = (mount for mount in each.mounts if mount.get("RW"))
    return sorted(writable, key=lambda mount: (mount.get("Name") not in view.filled, mount["Destination"]))


def _through_links(each: Facts, shown: Mapping[str, str], volume: str, path: str) -> set[str]:
    """Return the mount points whose source is a link on the volume. Such a link is the same on all hosts, and its
    target may change at any time, as when a certificate is renewed."""
    binds = {mount["Destination"]: Path(mount.get("Source", "")) for mount in each.mounts}
    return {
        point
        for point, source in binds.items()
        if path and point in shown and source.is_relative_to(path)
        if volume / source.relative_to(path) != Path(shown[point])
    }


def _is_in(place: str | Path, folders: Collection[str]) -> bool:
    return any(map(Path(place).is_relative_to, folders))


def _asks(each: Facts, volume: str, path: str) -> bool:
    """Return whether a container's configuration names the volume, or its path, or a folder in or around that."""
    sources = [Path(mount["Source"]) for mount in each.mounts if mount.get("Source") and path]
    is_bound = any(source.is_relative_to(path) or Path(path).is_relative_to(source) for source in sources)
    return is_bound or each.writes_name([volume])
