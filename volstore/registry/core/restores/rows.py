"""The rows that a restore or a recovery leaves behind."""

from typing import Annotated

from volstore.registry.core.store.extras import Extras, Since
from volstore.registry.core.store.frozen import Frozen


class RestorePause(Frozen, frozen=True):
    """Says that nothing is destroyed unasked, since the restore or recovery at `index` (pause.py). `why` names which of
    the two it was."""

    index: int
    why: str


class CopysPause(RestorePause, frozen=True):
    """The pause of a cluster that has got another cluster's registry, by a recovery or a restore. That other cluster
    may still run. `is_copy` is always true, because the forms of a row differ by their number of fields."""

    is_copy: bool


class PauseExtras(Extras, frozen=True):
    of_first_release: Annotated[bool, Since(16)] = False
    """The restored backup is one of release 0.1 (`pause.trusts_managers`)."""


class ExtendedPause(CopysPause, frozen=True):
    """The last form of a pause's row. A stored row has this type only while a field of its extras is set."""

    extras: PauseExtras


class Ancestor(Frozen, frozen=True):
    """A stretch of another cluster's log that this cluster has inherited, by a restore or a recovery. `origin` is that
    cluster's (store/logtime.py). A backup from the indexes `first` to `last` knows nothing that this cluster doesn't.
    """

    origin: int
    first: int
    last: int

    @property
    def key(self) -> tuple[int, int]:
        return self.origin, self.first
