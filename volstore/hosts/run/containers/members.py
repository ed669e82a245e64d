"""The one answer to the question of which containers are the service's. It follows from what the owner has declared.

    if the command is       the service's own containers are
    `docker compose up`     the parts that the Compose file declares
    `docker run`            the container with the label that volstore has added to the command
    anything else           those that come with the command and use a volume, if the command's scripts name their image

A container that replaces an own container under the same name is an own container too, and so is a later part of a
script's project if the Compose file declares it. Only own containers say anything about the service: its images, its
mounts, its health, and whether it still runs.

Every other container that may write a volume is a *guest*. A guest says nothing about the service, but it ends with the
turn, because it must not write once the volume has left. A *companion* is no guest: it names the volume, and is
certainly no copy of the service.
"""

import math
import shlex
import time
from collections.abc import Collection, Iterable, Sequence

from volstore.hosts.run import decisions
from volstore.hosts.run.containers import clients, images
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.service import News, Service
from volstore.linux.engines.containers import Container

FRESH_SECONDS = 60.0
"""A container comes with the command if it starts within so many seconds of the command's first container, or of a
`docker run` that the command runs."""


def _clock() -> float:
    return time.clock_gettime(time.CLOCK_BOOTTIME)


class Members:
    """The containers of one turn, as far as an engine has described them."""

    def __init__(self, service: Service, news: News) -> None:
        self._service, self._news = service, news
        self.own: set[Container] = set()
        self.named: set[Container] = set()
        """The own containers and the guests that the kernel may not show at the service's paths."""
        self.of_project: set[Container] = set()
        """All containers of the service's project, with those of parts that the Compose file doesn't start."""
        self._parts: set[str] = set()
        self.begin()

    def begin(self) -> None:
        """Expect the containers of a command that is about to start. A project's containers may go on running."""
        self.text = clients.text_of(self._service)
        """The command with its scripts, and the command lines of the engines' clients that it has run."""
        self._news.scripts = clients.scripts_of(self._service)
        self._began = time.time()
        self._until = math.inf if self.engines_named else _clock() + FRESH_SECONDS
        self._clients: dict[tuple[str, ...], Container | None] = {}
        """Those command lines, each with the container that it has started on a volume's name."""
        if self._news.project is None:
            self.own, self._parts = set(), set()

    @property
    def engines_named(self) -> set[str]:
        """The engines with which the command or its scripts start containers."""
        return clients.engines_in(self.text)

    @property
    def is_labelled(self) -> bool:
        """Whether the command is a service's `docker run` or `podman run`, whose container gets a label."""
        return self._news.is_service and bool(images.named_in(self._service.command))

    @property
    def are_complete(self) -> bool:
        """Whether the time is over in which containers come with a command that doesn't declare them."""
        return self._service.compose is None and _clock() > self._until

    @property
    def is_volume_asked_for(self) -> bool:
        return any(clients.volume_named_in(words, self._service.paths) for words in self._clients)

    def note_clients(self, command_lines: Iterable[tuple[str, ...]]) -> None:
        """Take note of the `docker run` and `podman run` that the command runs. Their containers are still to come."""
        for words in set(command_lines) - self._clients.keys():
            self._clients[words] = None
            self.text += "\n" + shlex.join(words)
            self._until = max(self._until, _clock() + FRESH_SECONDS)

    @property
    def are_declared(self) -> bool:
        """Whether the owner's declarations name the own containers, so that none of them is a mere guess."""
        return self._news.project is not None or self.is_labelled or bool(self._spelled_images())

    def _spelled_images(self) -> set[str]:
        return set(map(images.bare_name, clients.images_in(self.text, ()) or ()))

    def _is_own(self, each: Facts) -> bool:
        news = self._news
        has_come = max(each.created, each.started) >= self._began and not self.are_complete
        if news.project is not None and news.parts:
            return each.part in news.parts or (each.container in self.own and each.is_alive)
        if each.container in self.own or each.part in self._parts:
            return True
        if news.project is not None:
            # A part may wait for another part for minutes, but the last holder has had its image too.
            is_expected = news.record.holders_images.get(each.image) == each.image_id
            return has_come or is_expected or self._service.compose is not None
        spelled = self._spelled_images()
        return has_come and not self.is_labelled and (not spelled or images.bare_name(each.image) in spelled)

    def own_among(self, found: Sequence[Facts]) -> list[Facts]:
        """Return the own containers among those of the project, or else among those that use a volume."""
        own = list(filter(self._is_own, found))
        if own and self._until == math.inf:
            self._until = _clock() + FRESH_SECONDS
        self._parts |= {each.part for each in own}
        self.own = (self.own - {each.container for each in found}) | {each.container for each in own}
        return own

    def is_companion(self, each: Facts, *, is_suspect: bool = False) -> bool:
        """Return whether a container that writes a volume by its name may outlast the turn. Beside a job, each
        container may do so that the job hasn't started."""
        for words, started in self._clients.items():
            if started is None and each.created >= self._began and clients.asks_for(words, each, self._service.paths):
                self._clients[words] = each.container
                break
        if each.container in self._clients.values() or not self._news.is_service:
            return each.container not in self._clients.values()
        return self.has_other_image(each, is_in_doubt=is_suspect or self._declared_images() is None)

    def has_other_image(self, each: Facts, *, is_in_doubt: bool = False) -> bool:
        """Return whether a container's image is no version of any image that the service is known to have."""
        news = self._news
        names = (*self._seen_images(), *(self._declared_images() or ()))
        ids = (*news.record.holders_images.values(), *news.images.values(), *news.record.contents.values())
        known = {*map(images.bare_name, names), *ids} - {""}
        return decisions.is_companion(images.bare_name(each.image), each.image_id, known, is_in_doubt=is_in_doubt)

    def has_declared_image(self, each: Facts) -> bool:
        return images.bare_name(each.image) in map(images.bare_name, self._declared_images() or ())

    def _seen_images(self) -> list[str]:
        return [*self._news.own_images, *self._news.record.holders_images, *self._news.used]

    def _declared_images(self) -> Collection[str] | None:
        """Return all images that the command and its hook start, or None if they aren't all known."""
        is_plain = self._news.own_images and not self._service.on_start
        return self._news.own_images if is_plain else clients.images_in(self.text, self._seen_images())
