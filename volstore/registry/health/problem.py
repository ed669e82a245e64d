"""What can be wrong: the type of a problem, and the declaration of each kind of problem.

A kind is declared beside the check that finds it, and `volstore/registry/health/checks.py` lists the checks.
Problems are worked out when somebody asks and are never stored, so their texts may change. The names of the kinds are
public.
"""

import shlex
from collections.abc import Iterable, Iterator
from typing import Final, Literal, NamedTuple

from volstore.protocol.volume_users import listed
from volstore.registry.core.namespaces.rows import DEFAULT_NAMESPACE
from volstore.registry.core.volumes.rows import Key

Weight = Literal["problem", "notice"]
PROBLEM: Final = "problem"
"""A problem needs a person. It fails the check of health, and raises an alert."""
NOTICE: Final = "notice"
"""A notice states a risk that the owner may have chosen. It changes no exit code."""
IN_TEXT = ""
"""This stands for the cure of a kind whose check words a cure for each case, as a part of the problem's text."""
OF_HOST = ""
"""This stands for the cure of a kind that always follows from a dead host. No check says what to do with such a host,
because `volstore/registry/health/nodes/dead_hosts.py` does."""
REST = "*"
"""This is the subject of an entry that stands for all those problems of its kind that aren't listed singly."""
MOST_WORDED = 100
"""Of a kind that can strike all volumes at once, only so many problems get an entry of their own. So do those that a
notification has named, because the next notification would otherwise say that they have ended."""
NAMED = 3
"""An entry for many volumes names so many of them."""


class Kind(NamedTuple):
    name: str
    weight: Weight
    meaning: str
    cure: str
    is_warning: bool


KINDS: dict[str, Kind] = {}


def declare(name: str, weight: Weight, meaning: str, cure: str, *, is_warning: bool = False) -> str:
    """Declare a kind of problem, and return its name.

    `meaning` is a sentence for the manual. `cure` says what to do, with each command between backticks. A command's
    arguments may begin with {volume} or {node}, and its options may end with {namespace}; these are filled in and
    quoted for the shell. {server} becomes the problem's `server`, or "each server". A notice with `is_warning` is also
    listed where release 0.4.0 listed its warnings.
    """
    if name in KINDS:
        raise ValueError(f"the kind of problem {name} is declared twice")
    KINDS[name] = Kind(name, weight, meaning, cure, is_warning)
    return name


class Problem(NamedTuple):
    """One problem or notice. Programs decide by `kind`, and by the IDs of what it is about. `text` is for people. Its
    first clause must say what is wrong, because that clause becomes a notification's title.

    `subject` tells problems of one kind apart where those IDs don't. `number` is how many volumes, or other things, the
    entry stands for. `stage_of` names another kind, if this is an earlier or later stage of that kind's trouble.
    `server` is the name of the server that the problem is about. `given_cure` takes the place of the kind's cure; only
    `volstore/registry/health/nodes/dead_hosts.py` sets it.
    """

    kind: str
    text: str
    node_id: str = ""
    plugin_id: str = ""
    namespace: str = ""
    volume_id: str = ""
    subject: str = ""
    number: int = 1
    stage_of: str = ""
    server: str = ""
    given_cure: str | None = None

    @property
    def id(self) -> str:
        """The identity, which is the same on all servers, and stays while the text changes. A volume's problem also
        keeps its identity when the volume moves. Entries with the same identity describe the same trouble."""
        kind = self.stage_of or self.kind
        if self.subject:
            return f"{kind}/{self.subject}"
        place = () if self.volume_id else (self.node_id, self.plugin_id)
        return "/".join(filter(None, (kind, *place, self.namespace, self.volume_id)))

    @property
    def is_notice(self) -> bool:
        return KINDS[self.kind].weight == NOTICE

    @property
    def cure(self) -> str:
        """The declared cure with this problem's names in its commands, or "" if the text has the cure."""
        if self.given_cure is not None:
            return self.given_cure
        where = [] if self.namespace in ("", DEFAULT_NAMESPACE) else [f"--namespace={self.namespace}"]
        return KINDS[self.kind].cure.format(
            namespace=shlex.quote(f"--namespace={self.namespace or DEFAULT_NAMESPACE}"),
            volume=shlex.join([*where, "--", self.volume_id or "ID"]),
            node=shlex.join(["--", self.node_id or "NODE"]),
            server=self.server or "each server",
        )


def label(key: Key) -> str:
    """Name a volume for people."""
    return key[1] if key[0] == DEFAULT_NAMESPACE else "/".join(key)


def per_namespace(kind: str, volumes: Iterable[Key], one: str, many: str) -> Iterator[Problem]:
    """Yield a single entry for all these volumes of each namespace, so that thousands of volumes stay readable.

    `one` and `many` are the texts for one volume and for several. Their {} becomes "volume a" or "9 volumes (a, …)".
    """
    groups: dict[str, list[Key]] = {}
    for key in volumes:
        groups.setdefault(key[0], []).append(key)
    for namespace, keys in sorted(groups.items()):
        yield of_namespace(kind, namespace, keys, len(keys), one, many)


def of_namespace(kind: str, namespace: str, some: Iterable[Key], number: int, one: str, many: str) -> Problem:
    """Make the entry of `per_namespace` for `number` volumes, of which `some` must include the first NAMED."""
    first = sorted(some)[:NAMED]
    names = listed(list(map(label, first)), number)
    text = many.format(f"{number} volumes ({names})") if number > 1 else one.format(f"volume {names}")
    return Problem(kind, text, "", "", namespace, "" if number > 1 else first[0][1], namespace, number)
