"""The commands that restore a backup, which comes through the log in pieces, and that note a recovery."""

import contextlib

from volstore.protocol.refusals import CHANGED
from volstore.registry.core.acl.callers import Rights
from volstore.registry.core.commands import Command, Declaration, management_only
from volstore.registry.core.history.changes import REQUEST, RESTORED
from volstore.registry.core.restores import recovery, restoring
from volstore.registry.core.restores.preview_digest import digest_of
from volstore.registry.core.restores.upload import Rebuilding
from volstore.registry.core.rules import Refusal
from volstore.registry.core.state import State
from volstore.registry.core.store import levels, snapshot
from volstore.registry.core.store.extras import Extras

RESTORE_PIECE_BYTES = 128 * 1024
"""A backup goes through the log in pieces of this size. Applying one takes about 15 ms, because its rows are loaded at
once."""

# The upload.


class BeginRestore(Command, frozen=True, tag="begin-restore"):
    """Announce a backup that will come in pieces. It has `size` bytes of state, and `digest` is their SHA-256."""

    id: str
    size: int
    digest: bytes


def _begin_restore(state: State, command: BeginRestore) -> Refusal | None:
    state.upload.begin(command.id, command.size, command.digest, state.counted_from)
    return None


def may_upload(state: State, rights: Rights, command: Command) -> bool:
    """No request makes these commands directly. A restore needs management from its beginning."""
    return rights.acl.allows_area("operator", "write")


Declaration(
    BeginRestore,
    apply=_begin_restore,
    level=1,
    may=may_upload,
    cause=REQUEST,
    names=lambda command: [command.id],
)


class RestorePiece(Command, frozen=True, tag="restore-piece"):
    """Add the next piece of the announced backup. Pieces are numbered from 1, and have at most RESTORE_PIECE_BYTES."""

    id: str
    number: int
    data: bytes

    def __repr__(self) -> str:
        """Leave out the data, because a backup holds secrets."""
        return f"RestorePiece({self.id}, {self.number})"


def _restore_piece(state: State, command: RestorePiece) -> Refusal | None:
    upload = state.upload
    before = len(upload.table)
    flaw = upload.add(command.id, command.number, command.data)
    if flaw is not None:
        return Refusal(409, flaw)
    if len(upload.table) > before:
        if command.number == 1:
            with contextlib.suppress(ValueError):  # The command that ends the restore reports a damaged backup.
                upload.rebuilding = Rebuilding(command.data, State.loading)
        elif upload.rebuilding is not None:
            upload.rebuilding.feed(command.data)
    return None


def _piece_level(command: RestorePiece) -> int:
    """Every member must be able to read the backup. So the first piece needs the feature level that the backup's header
    names."""
    return max(1, snapshot.level_of(command.data)) if command.number == 1 else 1


Declaration(
    RestorePiece,
    apply=_restore_piece,
    level=_piece_level,
    may=may_upload,
    cause=REQUEST,
    names=lambda command: [command.id],
)


class AbandonRestore(Command, frozen=True, tag="abandon-restore"):
    """Drop the received pieces."""

    id: str


def _abandon_restore(state: State, command: AbandonRestore) -> Refusal | None:
    announced = state.upload.announced
    if announced is not None and announced.id == command.id:
        state.upload.clear()
    return None


Declaration(
    AbandonRestore,
    apply=_abandon_restore,
    level=1,
    may=may_upload,
    cause=REQUEST,
    names=lambda command: [command.id],
)

# The restore.


class Restoring(Command, frozen=True):
    """The base of the commands that restore the uploaded backup of `id`, or change nothing."""

    id: str


class RestoringDeclared(Restoring, frozen=True):
    """Bring back what people had declared at the time of the backup, and leave alone what mirrors disks and machines
    (restoring.py). Failover and all unasked destruction then pause (pause.py).

    With `keep_access`, the present policies, roles, tokens, auth methods and binding rules stay too. `foreign` says
    that the backup is from another cluster (recovery.py). The index then leaps, because clients may hold indexes of the
    lost cluster. `hosts_checked` has the effect of ConfirmNodes.
    """

    keep_access: bool = False
    foreign: bool = False
    hosts_checked: bool = False


class RestoreBackup(RestoringDeclared, frozen=True, tag="restore-declared"):
    """Restore the backup, whatever has been declared meanwhile."""


def uploaded(state: State, id: str) -> State | Refusal:
    """Return the state in the uploaded backup."""
    pieces = state.upload.whole(id)
    if isinstance(pieces, str):
        return Refusal(409, pieces)
    try:
        rebuilding = state.upload.rebuilding
        return rebuilding.finish() if rebuilding is not None else State.restored(pieces)
    except ValueError as error:
        return Refusal(400, f"validation: the backup can't be restored: {error}")


def _restore(state: State, command: RestoringDeclared) -> Refusal | None:
    backup = uploaded(state, command.id)
    if isinstance(backup, Refusal):
        return backup
    restoring.restore(
        state, backup, keep_access=command.keep_access, foreign=command.foreign, hosts_checked=command.hosts_checked
    )
    return None


Declaration(
    RestoreBackup,
    apply=_restore,
    level=11,
    may=management_only,
    cause=RESTORED,
    names=lambda command: [command.id],
)


class PreviewedExtras(Extras, frozen=True):
    """No level has added a field yet."""


class RestoreAsPreviewed(RestoringDeclared, frozen=True, tag="restore-as-previewed"):
    """Restore the backup only if the state still has the `digest` of the restore's preview (preview_digest.py)."""

    digest: str = ""
    extras: PreviewedExtras = PreviewedExtras()


def _restore_as_previewed(state: State, command: RestoreAsPreviewed) -> Refusal | None:
    if digest_of(state, keep_access=command.keep_access) != command.digest:
        text = "the registry has changed since the preview of the restore, so nothing was restored: begin again"
        return Refusal(409, text, CHANGED)
    return _restore(state, command)


Declaration(
    RestoreAsPreviewed,
    apply=_restore_as_previewed,
    level=levels.RESTORES_AS_PREVIEWED,
    may=management_only,
    cause=RESTORED,
    names=lambda command: [command.id],
)

# The recovery (recovery.py).


class Recovering(Command, frozen=True):
    """The base of the commands that come first in the log of a cluster which was recovered from one surviving server.
    Commands that had been committed may be missing from that log."""


class NoteRecovery(Recovering, frozen=True, tag="note-recovery-v2"):
    """Note that the cluster was recovered. The index leaps, because node agents and clients may hold indexes from the
    lost part of the log."""


Declaration(
    NoteRecovery,
    apply=lambda state, command: recovery.note(state, leaps=True),
    level=9,
    may=management_only,
    cause=REQUEST,
    names=lambda command: (),
)


class ConfirmNodes(Command, frozen=True, tag="confirm-hosts"):
    """End the wait after a recovery. The operator vouches that each host with a node agent is either off or known to
    this cluster."""


Declaration(
    ConfirmNodes,
    apply=lambda state, command: recovery.confirm(state),
    level=8,
    may=management_only,
    cause=REQUEST,
    names=lambda command: (),
)
