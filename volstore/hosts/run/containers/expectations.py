"""Holds a turn's containers against what the last holder's containers had, and gives the turn up if they lack it.

A host whose command has a slip would serve an empty folder. But if this host has the last holder's command, scripts and
images, it has no slip of its own, and whatever looks like one is a wrong inference. Such a host gives its turn up only
if the kernel shows that the containers which its command declares have nothing at all of a volume.
"""

import asyncio
import math
import time
from collections.abc import Collection, Mapping, Sequence

from volstore.hosts.run.containers import images, placement
from volstore.hosts.run.containers.inspection import Facts
from volstore.hosts.run.containers.members import FRESH_SECONDS, Members
from volstore.hosts.run.service import News, Service
from volstore.linux.engines.containers import Container

CLIENT_SECONDS = 30.0
"""A script's `docker run` of an image that is here has started its container after so many seconds."""
LASTING_SECONDS = 10.0
"""A script that goes on for so long without containers has needed them only for a while, as for a migration."""


class Expectations:
    """What is expected of one turn. It is made before the turn has reported anything, because the servers then take
    this host for the last holder."""

    def __init__(self, service: Service, news: News, members: Members) -> None:
        self._service, self._news, self._members = service, news, members
        # The servers have compared a Compose file already, and let its owner change it.
        is_unchecked = news.is_service and members.engines_named and not news.planned_mounts
        self.volumes = sorted(service.paths.keys() & news.record.mounted) if is_unchecked else []
        """The volumes that the last holder's containers had, and that this turn's haven't yet been seen to have."""
        self._places = {at[1:]: source for at, source in news.record.places.items() if at[:1] == ":"}
        self._images = news.record.holders_images
        self._digests = list(news.record.holders_digests) if news.record.key else None
        self._is_single = bool(images.named_in(service.command))
        """Whether the command is a `docker run` or `podman run`."""
        self._clock = asyncio.get_running_loop().time
        self._began_at, self._found_at = self._clock(), -math.inf
        self._shown: dict[str, str] = {}
        """What this turn's containers had of the volumes when they last ran, as in an inventory's `mounts`."""
        self._clients: dict[tuple[str, ...], float] = {}

    def _are_declarations_equal(self, found: Sequence[Facts] = ()) -> bool:
        here = {name: id for name, id in self._news.images.items() if id} | {one.image: one.image_id for one in found}
        has_same_command = self._digests == self._news.digests_of(self._service)
        return has_same_command and all(self._images.get(name, id) == id for name, id in here.items())

    def _declared_paths(self) -> dict[str, str] | None:
        """Return the volumes that only the command's containers can use, or None if there is no telling. A script may
        use a volume itself, and so may a hook or Compose."""
        service = self._service
        others = " ".join([service.on_start, service.on_stop, *(service.compose.prefix if service.compose else ())])
        if not (service.compose or self._is_single) or "VOLSTORE_PATH" in others:
            return None
        return {id: path for id, path in service.paths.items() if not (path and path in others)}

    def judge(
        self, found: Sequence[Facts], shown: Mapping[Container, Mapping[str, str]], filled: Collection[str]
    ) -> bool:
        """Put the verdict on the service's containers into the news, and return whether that verdict is final. The
        arguments are as in placement's `View`."""
        service, news, is_late = self._service, self._news, self._members.are_complete
        declared, is_equal = self._declared_paths(), self._are_declarations_equal(found)
        # A script's containers must have what the last holder's had, once they have all come.
        expected = {id: service.paths[id] for id in self.volumes}
        view = placement.View(
            *((declared or {}) | (expected if is_late else {}), found, shown, filled, time.time()),
            held={at: source for at, source in self._places.items() if self._is_single and self.volumes},
            held_images=self._images.values(),
            # What a project reports of its mounts doesn't say whether a local volume hid a part of them.
            is_guarded=not (is_equal or service.may_differ or news.project),
            accepted=news.record.accepted,
        )
        verdict = placement.verdict_on(view)
        if verdict is not None and is_equal and not set(verdict.lacking) <= set(declared or ()):
            verdict = verdict._replace(would_delete=False)  # That the script needs this volume is only an inference.
        if verdict is not None and (self.volumes or not verdict.is_in_doubt):  # A move doesn't wait for a doubt to end.
            news.verdict = verdict
        if news.verdict is not None:
            self._note_mounts(view, news.verdict)
            mounted = {volume for each in found for volume in view.volumes_in(each).values()}
            lacking = news.verdict.lacking
            self.volumes = [id for id in self.volumes if id in lacking or (declared is None and id not in mounted)]
        if self.volumes and (news.verdict is None or news.unfit or not is_late):
            news.used = {}  # The servers must go on comparing with the last holder that had the volumes.
            if news.verdict is not None and (lost := set(news.verdict.lacking).intersection(self.volumes)):
                self._give_up(min(lost))
        return verdict is not None and not verdict.is_in_doubt

    def _note_mounts(self, view: placement.View, verdict: placement.Verdict) -> None:
        """Note what the next holder's containers must have. A project reports the mounts in its configuration."""
        news, now = self._news, self._clock()
        if view.containers:
            self._found_at = now
            self._shown = {f":{at}": source for some in view.shown.values() for at, source in some.items()}
        if news.project is None and news.is_service:
            is_lasting = self._is_single or now - self._found_at < LASTING_SECONDS
            news.mounts = self._shown if is_lasting and not verdict.misplaced else {}

    def watch_script(self, command_lines: Collection[tuple[str, ...]], *, has_guests: bool) -> None:
        """Judge a script that has no own container, by the `docker run` and `podman run` that it runs. Nothing marks a
        container that mounts no volume, so its client must stand for it. Without such a client the script may merely be
        slow, which is only reported."""
        news, now = self._news, self._clock()
        if self._is_single:
            return
        if has_guests:  # These may be the script's containers after all.
            self._clients, news.verdict = {}, None
            self.volumes = [] if self._members.are_complete else self.volumes
            return
        here = {images.short_name(name) for name in self._images if news.images.get(name)}
        serving = (words for words in command_lines if images.short_name(*images.named_in(words)) in here)
        self._clients = {words: self._clients.get(words, now) for words in serving}
        volume, is_overdue = self.volumes[0], now - min(self._clients.values(), default=now) >= CLIENT_SECONDS
        if placement.unmounted(volume) in news.record.accepted:
            self.volumes, news.verdict = self.volumes[1:], None
        elif is_overdue and not self._are_declarations_equal():
            self._give_up(volume)
        elif now - self._began_at >= FRESH_SECONDS:
            text = f"no container mounts volume {volume}, although the last holder's containers did"
            cure = "Unless the script is merely slow, save the data of its container, and mend the script"
            news.verdict = placement.Verdict(f"{text}. {cure}", finding=placement.unmounted(volume))
        news.wake()

    def _give_up(self, volume: str) -> None:
        self._news.unfit = (
            f"its containers lack volume {volume} where the last holder's had it: mend the command or script there, "
            "and repeat volstore service install. If another path or folder is meant, add --may-differ"
        )
        self._news.wake()
