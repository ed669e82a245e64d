"""A host whose DRBD shows what a test has set, and which notes all that its rounds do."""

import asyncio
import contextlib
from types import SimpleNamespace

from msgspec.structs import replace

from volstore.hosts.csi.calls import CallFailed
from volstore.hosts.node.reconcile.paths import VolumeKey
from volstore.hosts.node.replicas import drbd
from volstore.hosts.node.replicas.drbd import UP_TO_DATE, Device, Seen
from volstore.hosts.node.replicas.kernel import link_of
from volstore.hosts.node.replicas.notes import Notes
from volstore.hosts.node.replicas.pair_store import PairStore
from volstore.hosts.node.replicas.rounds import Rounds, Surroundings
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.copy_checks import CheckOrders
from volstore.protocol.replica_notes import Note
from volstore.protocol.replicas import CURRENT, Copy, Granted, Orders, Pair, Replica

KEY, MINOR, SIZE, EPOCH = VolumeKey("p", "db"), 7800, 2**30, 10

STOPPED = Seen()
STANDBY = Seen(drbd.CONNECTED, disk=UP_TO_DATE, peer_disk=UP_TO_DATE)
LONE = Seen(drbd.STANDALONE, disk=UP_TO_DATE)
SEEKING = Seen(drbd.CONNECTING, disk=UP_TO_DATE)
PRIMARY = replace(STANDBY, primary=True, barred=True)
FROZEN = replace(SEEKING, primary=True, frozen=True, handler=drbd.FENCE_PEER)
SOURCE = Seen(drbd.BEFORE_SOURCE, disk=UP_TO_DATE, peer_disk=drbd.CONSISTENT, handler=drbd.BEFORE_RESYNC)
TARGET = Seen(drbd.TARGET, disk=drbd.INCONSISTENT, peer_disk=UP_TO_DATE)


def orders(own=CURRENT, other=CURRENT, *, wanted=True, epoch=EPOCH, **roles):
    """The orders for node a. Its copy is called "own", and that of node b "other"."""
    copies = Copy("own", "a", "vg0", "10.0.0.1", own), Copy("other", "b", "vg1", "10.0.0.2", other)
    return Orders("a", Pair(copies, epoch, **roles), wanted=wanted)


def replica(told, checks=None):
    named = {"plugin_id": KEY.plugin_id, "external_id": KEY.external_id, "minor": MINOR, "port": MINOR}
    return Replica(content="ext4", orders=told, secret="xyzzy", size=SIZE, checks=checks or CheckOrders(), **named)


class ScriptedHost:
    """`after` has the states into which DRBD goes after a deed. The servers grant each request, and answer with orders
    that are `later` epochs beyond the grant; with None they find the request outdated."""

    def __init__(self, folder, told, seen, **note):
        self.folder, self.seen, self.deeds, self.after, self.later = folder, seen, [], {}, 0
        self.agreeing, self.plugin_error, self.device_size = "", "", SIZE
        self.mark, self.silence = 0, None
        self.notes, self.pairs = Notes(folder), PairStore(folder)
        fields = {"minor": MINOR, "copy_id": "own", "content": "ext4", "link": link_of(replica(told)), **note}
        self.notes.write(KEY.external_id, Note(**fields))
        parts = dict.fromkeys(("arbiter", "kernel", "probes", "handlers", "users"), self)
        host = Surroundings(
            node_id="a", notes=self.notes, pairs=self.pairs, call_plugin=self.call_plugin,
            is_mounted=lambda minor: self.seen.users, noted=lambda key: None, shuts_down=None, **parts,
        )  # fmt: skip
        self.rounds = Rounds(host, KEY, "own", lambda: None)
        self.rounds.tell(replica(told))
        self.rounds._barred = (
            seen.connection == drbd.CONNECTED
        )  # A node agent bars a connection as soon as it sees one.

    async def round(self):
        """Run one round and the plugin's call that it begins, and return their deeds."""
        self.deeds = []
        await self.rounds._round()
        await asyncio.sleep(0)
        return self.deeds

    def _did(self, *words):
        self.deeds.append(deed := " ".join(filter(None, words)))
        self.seen = self.after.get(deed, self.seen)

    @property
    def state(self):
        return self.rounds.note.state

    # The servers and the plugin

    async def ask(self, asked, copy_id, request):
        pair = asked.orders.pair
        assert (copy_id, self.pairs.pairs[KEY]) == ("own", pair)
        self._did("ask", request)
        if self.silence is not None:
            raise RegistryUnavailable("no server answers")
        if self.later is None:
            return None
        answer = replace(asked.orders, pair=replace(pair, epoch=pair.epoch + 1 + self.later))
        return Granted(epoch=pair.epoch + 1, replica=replace(asked, orders=answer))

    async def report_checks(self, checks):
        self._did("report mark", str(checks[0].mark))
        if self.silence is not None:
            raise RegistryUnavailable("no server answers")
        return {"own": checks[0].mark}

    async def recall(self, asked, pair):
        self._did("recall", str(pair.epoch))

    async def call_plugin(self, plugin_id, name, request):
        assert request.get("pool", "vg0") == "vg0"
        self._did(name, "again" * request.get("may_create", False))
        if self.plugin_error:
            raise CallFailed(name, self.plugin_error, "no")
        return {"data_device": "data", "meta_device": "metadata"}

    def silent_seconds(self):
        return self.silence

    # The storage

    def counters(self):
        return {}

    def metadata_of(self, minor):
        return "metadata"

    async def read_mark(self, path, copy_id):
        self._did("read mark")
        return self.mark

    async def write_mark(self, path, copy_id, at_least):
        self._did("write mark")
        self.mark = at_least
        return at_least

    # The kernel

    def devices(self):
        shown = replace(self.seen, handler="", users=False, kernel_uses=False)
        return {} if shown.connection == drbd.DOWN else {MINOR: Device(shown)}

    def size(self, minor):
        return self.device_size

    def use_handler(self, program):
        self._did("use handler")

    async def run(self, program, verb, *arguments, lock):
        if (program == "drbdsetup" and not verb.startswith("new-")) or verb == "new-current-uuid":
            flags = [word for word in arguments if word.startswith(("--force", "--clear-bitmap"))]
            self._did(verb, *flags, self.agreeing and f"agreeing to {self.agreeing}")
        elif "set-gi" in arguments:
            self._did("new UUIDs" if "4:0:0:0" in arguments else "full sync")
        return "0:0:0:0:1:1:0:0:0:0:0"

    async def flush(self, minor):
        self._did("flush")

    # The handlers and the users

    def install(self):
        return self.folder

    def waiting(self):
        return {MINOR: {self.seen.handler: ["pipe"]}} if self.seen.handler else {}

    def answer(self, handler, pipes, *, agrees):
        assert pipes == ["pipe"]
        self._did("agree to" if agrees else "refuse", handler)

    @contextlib.asynccontextmanager
    async def answering(self, minor, agreeing="", sparing=""):
        self.agreeing = agreeing
        yield
        self.agreeing = ""

    def note_link(self, minor, link):
        self.noted_link = link

    def split_brain_mark(self, minor):
        return self.folder / "split-brain"

    async def look(self, device):
        self._did("search while", self.state)
        return SimpleNamespace(processes=self.seen.users, kernel=self.seen.kernel_uses)

    async def kill(self, device):
        self._did("kill")

    async def unmount(self, device, key):
        self._did("unmount")
