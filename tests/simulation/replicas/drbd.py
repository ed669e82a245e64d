"""A model of DRBD 8.4 with protocol C, `fencing resource-and-stonith` and `on-io-error call-local-io-error`.
That last option detaches a failed disk. Its handler only takes a step early that the node agent would take next.

Each way of DRBD names the function in drivers/block/drbd from which it was read. Those functions behave alike in Linux
6.1 and 6.12. SEEN marks a way that an experiment on guests with both kernels has also shown; all others were only read.

The model has no blocks. Users write whenever they can, and a disk only knows whether it has all acknowledged writes. It
assumes that a disk keeps what it has acknowledged, and that a connected peer learns of a failed disk before the write
that failed is acknowledged.

Most functions take a host, its peer and whether their connection is alive, and return the same three.
"""

from msgspec import Struct
from msgspec.structs import replace

from volstore.hosts.node.replicas.drbd import (
    BEFORE_RESYNC,
    BEFORE_SOURCE,
    BEFORE_TARGET,
    CONNECTED,
    CONNECTING,
    CONSISTENT,
    DISKLESS,
    DOWN,
    FENCE_PEER,
    INCONSISTENT,
    OUTDATED,
    SOURCE,
    STANDALONE,
    TARGET,
    UNCONNECTED,
    UNKNOWN,
    UP_TO_DATE,
    Seen,
)

SUSPENDS_WITHOUT_DATA = True
"""The setting `on-no-data-accessible suspend-io`. DRBD's default is `io-error`."""

NO_USERS, USERS, SUPERSEDED_USERS = range(3)
"""Users are superseded once the other host has acknowledged a write behind their mount."""
UNNOTICED, KNOWN = 1, 2
"""Whether the node agent has heard the mark which shows that its disk went back in time."""
FORGOTTEN, SAME, UNFINISHED, NEWER = range(-1, 3)
"""A copy's UUIDs, in the order in which `drbd_uuid_compare` prefers them. NEWER has a current UUID of its own.
UNFINISHED shares its current UUID with the peer, and has the bitmap UUID of a resync (rules 34 to 37).
FORGOTTEN has the UUID of a new disk, and so gets a full sync (rule 20)."""


class Violation(Exception):
    """A promise is broken."""


class OnlyDiskFailed(Exception):
    """A primary has lost the only up-to-date disk, and DRBD takes the peer's older disk for up to date. No rule of the
    protocol can prevent that, so the search ends here (see the protocol's README)."""


LOST, TWO_WRITERS = "an acknowledged write is lost", "two hosts acknowledge writes"


class Host(Struct, frozen=True, cache_hash=True):
    connection: str = DOWN
    primary: bool = False
    disk: str = DISKLESS
    peer_disk: str = UNKNOWN
    frozen: bool = False
    handler: str = ""
    users: int = NO_USERS
    pending: bool = False
    """A write is on the local disk only, and waits for the thaw."""
    owes_uuid: bool = False
    """The flag NEW_CUR_UUID: a thaw without the peer makes a new UUID."""
    follows_peer: bool = False
    """A diskless primary last exposed the data of the peer's current UUID (`ed_uuid`)."""
    barred: bool = False
    holds_back: bool = False
    unheard: bool = False
    is_sick: bool = False
    """The root disk has failed, so the node agent can store nothing."""
    unflushed: bool = False
    """Blocks of a resync are only in the disk's cache."""
    # The remaining fields outlast a boot.
    holes: bool = False
    """The disk has lost its cache, and DRBD doesn't know that."""
    has_full_bitmap: bool = False
    """The next resync mends those holes."""
    left_in_order: bool = False
    went_back: int = 0
    """The disk lacks writes that are in no bitmap."""
    broken: bool = False
    whole: bool = True
    """The disk has every acknowledged write."""
    uuids: int = SAME
    crashed: bool = False
    """The flag CRASHED_PRIMARY."""
    stored: tuple = ()
    """The states of the disk and the peer's disk that an attach will find."""

    def look(self):
        users = self.users != NO_USERS
        shown = self.connection, self.primary, self.disk, self.peer_disk, self.frozen, self.handler
        known = {"barred": self.barred, "holds_back": self.holds_back, "unheard": self.unheard}
        known |= {"left_in_order": self.left_in_order, "has_full_bitmap": self.has_full_bitmap}
        return Seen(*shown, not self.broken, users, went_back=self.went_back == KNOWN, **known)


# Writes.


def _acknowledge(host, peer, *, local, remote):
    if host.users == SUPERSEDED_USERS:
        raise Violation(TWO_WRITERS)
    if host.whole and not local:
        host = replace(host, whole=False)
    if (peer.whole and not remote) or peer.users == USERS:
        peer = replace(peer, whole=peer.whole and remote, users=peer.users and SUPERSEDED_USERS)
    if not (host.whole or peer.whole):
        raise Violation(LOST)
    return host, peer


def write(host, peer, linked):
    """`drbd_req_complete` reports success if either disk has the write. `drbd_should_do_remote` sends it only to a peer
    that is up to date or a sync target, so in all other states the host acknowledges alone, and asks nobody. SEEN for a
    peer whose disk has failed, and for a primary that writes over the network after its own disk has failed."""
    if not host.users or host.frozen or UP_TO_DATE not in (host.disk, host.peer_disk):  # `may_do_writes`
        return host, peer
    remote = host.peer_disk == UP_TO_DATE or host.connection == SOURCE
    if remote and not linked:
        return host, peer
    if not (host if host.disk == UP_TO_DATE else peer).whole:
        raise Violation(LOST)
    return _acknowledge(host, peer, local=host.disk != DISKLESS, remote=remote)


def _end_pending(host, peer):
    """CONNECTION_LOST_WHILE_PENDING in `__req_mod`: the waiting write succeeds, because the local disk has it."""
    if not host.pending:
        return host, peer
    return _acknowledge(replace(host, pending=False), peer, local=True, remote=False)


def _new_uuid(host, peer, linked):
    """`drbd_uuid_new_current`. Its callers skip it while the bitmap UUID is set. A connected peer follows."""
    if host.disk == DISKLESS:
        return replace(host, owes_uuid=False, follows_peer=False), peer
    if host.uuids != SAME:
        return host, peer
    return replace(host, uuids=NEWER, owes_uuid=False), replace(peer, follows_peer=peer.follows_peer and linked)


# Connections.


def lose_connection(host, becomes=CONNECTING):
    """`sanitize_state` freezes a primary, and `conn_disconnect` runs `fence-peer` (SEEN). Both spare a primary that
    knows its peer as inconsistent or outdated."""
    if host.connection in UNCONNECTED:
        return replace(host, connection=becomes)
    peer_disk = host.peer_disk if host.peer_disk in (INCONSISTENT, OUTDATED) else UNKNOWN
    host = replace(host, connection=becomes, peer_disk=peer_disk, handler="")
    if host.primary and host.disk == DISKLESS:
        return replace(host, frozen=SUSPENDS_WITHOUT_DATA)
    if host.primary and peer_disk == UNKNOWN:
        return replace(host, frozen=True, handler=FENCE_PEER, pending=bool(host.users), owes_uuid=host.uuids == SAME)
    return host


def _once_connected(disk):
    """`sanitize_state`: "D_CONSISTENT and D_OUTDATED vanish when we get connected", even to a peer without a disk."""
    return UP_TO_DATE if disk in (CONSISTENT, OUTDATED) else disk


def _direction(host, peer, wins_tie):
    """`drbd_uuid_compare` and `drbd_sync_handshake`: 1 if the host is the source, -1 if it is the target, 0 without a
    resync, and None for a split brain."""
    if DISKLESS in (host.disk, peer.disk):
        return 0
    if INCONSISTENT in (host.disk, peer.disk):
        return (peer.disk == INCONSISTENT) - (host.disk == INCONSISTENT)
    if host.uuids != peer.uuids:
        return 1 if host.uuids > peer.uuids else -1
    if host.uuids == NEWER:
        return None
    if not (host.crashed or peer.crashed):
        return 0
    if host.primary or peer.primary:  # rule 41
        return 1 if host.primary else -1
    return (host.crashed - peer.crashed) or (1 if wins_tie else -1)  # rule 40


def _greet(host, peer, wins_tie):
    """Return the host after `receive_uuids` and `receive_state` have got the peer's greeting, or None if the host
    refuses the peer and stops connecting (SEEN for two primaries)."""
    direction = _direction(host, peer, wins_tie)
    if direction is None or (host.primary and (peer.primary or direction < 0)):
        return None
    if host.primary and host.disk == DISKLESS and not (host.follows_peer and _once_connected(peer.disk) == UP_TO_DATE):
        return None
    if direction > 0:
        peer_disk = INCONSISTENT if peer.disk == INCONSISTENT else CONSISTENT
        host = replace(host, connection=BEFORE_SOURCE, disk=UP_TO_DATE, peer_disk=peer_disk)
    elif direction < 0:
        disk = INCONSISTENT if host.disk == INCONSISTENT else OUTDATED
        host = replace(host, connection=BEFORE_TARGET, disk=disk, peer_disk=UP_TO_DATE)
    else:
        disk, peer_disk = _once_connected(host.disk), _once_connected(peer.disk)
        crashed = host.crashed and (disk, peer_disk) != (UP_TO_DATE, UP_TO_DATE)
        host = replace(host, connection=CONNECTED, disk=disk, peer_disk=peer_disk, crashed=crashed)
    # `after_state_ch` thaws on any new connection, and asks nobody (SEEN).
    return replace(host, frozen=False, handler="", owes_uuid=False)


def _follow_lost_disk(host, peer, linked):
    """`after_state_ch`: a copy makes a new UUID when a primary's writes begin to miss the peer's disk."""
    if host.peer_disk == DISKLESS and host.disk == UP_TO_DATE and (host.primary or peer.primary):
        return _new_uuid(host, peer, linked)
    return host, peer


def _check_only_disk(host, peer, *, is_source=False):
    """Call this when the peer has got in touch with a host that may have lost its disk. After a resync that has broken
    off, the peer's disk is older to DRBD, even if a primary without users has written nothing since."""
    has_broken_off = (host.uuids, peer.uuids) == (UNFINISHED, SAME) and not is_source
    is_older = not peer.whole or host.uuids == NEWER or has_broken_off
    if host.primary and host.disk == DISKLESS and _once_connected(peer.disk) == UP_TO_DATE and is_older:
        raise OnlyDiskFailed


def _alone(host):
    return replace(host, connection=STANDALONE, barred=False)


def meet(first, second, hears=(True, True), first_wins_tie=True):
    """Both hosts are connecting. Each sends its greeting before it reads the other's (`drbd_connected`), so one host
    can be connected for a moment although the other refuses it, or never `hears` it."""
    if first.barred or second.barred:  # `drbd_do_auth` fails before the greeting, and `conn_connect` gives up.
        first, second = (_alone(host) if heard else host for host, heard in zip((first, second), hears, strict=True))
        return first, second, False
    old, new = (first, second), [first, second]
    for me in (0, 1):
        host, peer = old[me], old[1 - me]
        if hears[me]:
            new[me] = _greet(host, peer, first_wins_tie != bool(me)) or replace(host, connection=STANDALONE)
    for me in (0, 1):
        if new[me].connection == CONNECTED and old[me].owes_uuid and old[1 - me].disk == CONSISTENT:
            # `receive_state`: "can not thaw IO with an only Consistent peer". It drops the connection, but first ends
            # the waiting writes by `tl_clear`, with success.
            new[me], new[1 - me] = _new_uuid(*_end_pending(old[me], new[1 - me]), False)
    linked = not any(host.connection in UNCONNECTED for host in new)
    for me in (0, 1):
        _check_only_disk(new[me], new[1 - me])
    for me in (0, 1):
        new[me], new[1 - me] = _follow_lost_disk(new[me], new[1 - me], linked)
    if linked:
        new = [replace(h, pending=False, handler=BEFORE_RESYNC if h.connection == BEFORE_SOURCE else "") for h in new]
    return new[0], new[1], linked


# Resyncs.


def _begin_resync(host, peer, linked):
    """`drbd_start_resync`, after its handler has agreed. A target that misses the resync's UUID keeps its own."""
    host = replace(host, connection=SOURCE, peer_disk=INCONSISTENT, handler="")
    if not linked:
        return replace(host, uuids=host.uuids or UNFINISHED), peer, False
    if not host.whole:
        raise Violation(LOST)
    peer = replace(peer, connection=TARGET, disk=INCONSISTENT, whole=False, uuids=SAME)
    return replace(host, uuids=NEWER), peer, True


def finish_as_target(host, peer, linked):
    """`drbd_resync_finished` runs on the target first. The source follows when the target's new state reaches it."""
    host = replace(host, holes=host.holes and not host.has_full_bitmap, has_full_bitmap=False)
    whole = peer.whole and not (host.went_back or host.holes)
    host = replace(host, connection=CONNECTED, disk=UP_TO_DATE, whole=whole, crashed=False)
    return host, replace(peer, uuids=UNFINISHED), linked


def finish_as_source(host, peer, linked):
    host = replace(host, connection=CONNECTED, peer_disk=UP_TO_DATE, uuids=SAME, crashed=False, has_full_bitmap=False)
    return host, peer, linked


def invalidate_remote(host, peer, linked):
    """`drbd_adm_invalidate_peer` needs the peer's consent. Both hosts then fill their bitmaps, and `abw_start_sync`
    runs the source's handler. No UUID changes until that agrees, so after a broken link the copies meet as equals."""
    if not (linked and host.look().in_step and peer.look().in_step):
        return host, peer, linked
    host = replace(host, connection=BEFORE_SOURCE, peer_disk=CONSISTENT, handler=BEFORE_RESYNC, has_full_bitmap=True)
    return host, replace(peer, connection=BEFORE_TARGET, disk=OUTDATED, has_full_bitmap=True), True


# Disks.


def _without_disk(host):
    """`_drbd_set_state` keeps the flags by which `drbd_adm_attach` finds the disk's state. A disk that was up to date
    comes back as `Consistent` (SEEN), but as `UpToDate` if it knew its peer as outdated or inconsistent (SEEN)."""
    if host.disk == DISKLESS:
        return host
    peer_disk = OUTDATED if host.peer_disk in (INCONSISTENT, OUTDATED) else UNKNOWN
    disk = host.disk
    if disk in (CONSISTENT, UP_TO_DATE):
        disk = UP_TO_DATE if peer_disk == OUTDATED else CONSISTENT
    return replace(host, disk=DISKLESS, stored=(disk, peer_disk), crashed=host.crashed or host.primary)


def detach(host, peer, linked):
    """`__drbd_chk_io_error_` or `adm_detach`. `sanitize_state` then ends a resync on both hosts."""
    if host.disk == DISKLESS:
        return host, peer, linked
    is_source = host.connection == SOURCE
    follows = host.primary and (linked or NEWER not in (host.uuids, peer.uuids))
    host = replace(_without_disk(host), follows_peer=follows)
    if host.connection not in UNCONNECTED:
        host = replace(host, connection=CONNECTED, peer_disk=_once_connected(host.peer_disk), handler="")
    if linked:
        peer = replace(peer, connection=CONNECTED, disk=_once_connected(peer.disk), peer_disk=DISKLESS, handler="")
        _check_only_disk(host, peer, is_source=is_source)
        peer, host = _follow_lost_disk(peer, replace(host, peer_disk=peer.disk), True)
    if host.primary and host.peer_disk != UP_TO_DATE:
        if SUSPENDS_WITHOUT_DATA:
            return replace(host, frozen=True), peer, linked
        # FP_NOT_AVAIL in `conn_try_outdate_peer`: a host without a disk thaws, and doesn't run its handler.
        host, peer = _end_pending(replace(host, frozen=False, handler=""), peer)
    return host, peer, linked


def fail_disk(host, peer, linked):
    return detach(replace(host, broken=True), peer, linked)


def attach(host, peer, linked):
    if host.broken:
        return host, peer, linked
    return replace(host, connection=STANDALONE, disk=host.stored[0], peer_disk=host.stored[1], stored=()), peer, linked


def down(host, peer, linked):
    """The device ends, by `drbdadm down` or with the host's power."""
    host = _without_disk(host)
    names = "broken", "whole", "uuids", "crashed", "stored", "holds_back", "holes", "has_full_bitmap", "left_in_order"
    lasting = {name: getattr(host, name) for name in names}
    return Host(went_back=host.went_back and KNOWN, **lasting), peer, False


# The other commands of `drbdadm`, and the handlers' answers.


def connect(host, peer, linked):
    return replace(host, connection=CONNECTING, unheard=False) if host.connection == STANDALONE else host, peer, linked


def disconnect(host, peer, linked):
    return _alone(lose_connection(host)), peer, False


def bar(host, peer, linked):
    """`drbd_adm_net_opts` changes the secret, and leaves the connection as it is."""
    return replace(host, barred=host.connection not in (DOWN, STANDALONE)), peer, linked


def forget(host, peer, linked):
    return replace(host, uuids=FORGOTTEN, went_back=0), peer, linked


def promote(host, peer, linked, *, handler_agrees, force=False):
    """`drbd_set_role` and `is_valid_state`. Without a connection, `fence-peer` runs unless the peer is known as
    outdated, and its consent also makes a `Consistent` disk `UpToDate`. A promotion that fails changes nothing."""
    if host.connection not in UNCONNECTED:
        possible = linked and not peer.primary and host.connection != BEFORE_TARGET
        if not (possible and UP_TO_DATE in (host.disk, host.peer_disk)):
            return host, peer, linked
        host, peer = _follow_lost_disk(replace(host, primary=True, follows_peer=host.disk == DISKLESS), peer, True)
        _check_only_disk(host, peer)
        peer, host = _follow_lost_disk(peer, host, True)
        return host, peer, True
    has_data = host.disk in (CONSISTENT, UP_TO_DATE) or (force and host.disk != DISKLESS)
    if not (has_data and (host.peer_disk != UNKNOWN or handler_agrees or force)):
        return host, peer, linked
    peer_disk = OUTDATED if host.peer_disk == UNKNOWN else host.peer_disk
    return *_new_uuid(replace(host, primary=True, disk=UP_TO_DATE, peer_disk=peer_disk), peer, False), False


def demote(host, peer, linked):
    if host.users or host.frozen:
        return host, peer, linked
    return replace(host, primary=False, pending=False, follows_peer=False), peer, linked


def mount(host, peer, linked):
    return (replace(host, users=USERS) if host.users == NO_USERS and not host.frozen else host), peer, linked


def kill(host, peer, linked):
    return replace(host, users=NO_USERS, pending=False), peer, linked


def resume(host, peer, linked):
    """`drbd_adm_resume_io` ends the waiting writes with success, even after a detach (SEEN)."""
    if not host.frozen:
        return host, peer, linked
    host, peer = _end_pending(replace(host, frozen=False, handler=""), peer)
    return *(_new_uuid(host, peer, False) if host.owes_uuid else (host, peer)), linked


def agree(host, peer, linked):
    """After `fence-peer`, `conn_try_outdate_peer` outdates the peer, and `w_after_conn_state_ch` thaws (SEEN)."""
    if host.handler == BEFORE_RESYNC:
        return _begin_resync(host, peer, linked)
    host, peer, linked = resume(replace(host, peer_disk=OUTDATED), peer, linked)
    if peer.uuids == NEWER and host.uuids == SAME and not peer.whole:  # The peer has met the host without its disk.
        _check_only_disk(host, peer)
    return replace(host, frozen=host.disk == DISKLESS and SUSPENDS_WITHOUT_DATA), peer, linked


def refuse(host, peer, linked):
    """A handler fails, or `drbdadm` ends it. A primary stays frozen (SEEN), and a source drops the connection."""
    if host.handler == BEFORE_RESYNC:
        return disconnect(host, peer, linked)
    return replace(host, handler=""), peer, linked
