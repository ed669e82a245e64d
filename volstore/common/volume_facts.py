"""The facts of a volume: what is said about it besides the fields of Nomad's volumes.

A volume's row has Nomad's fields and keeps its bytes, so everything else is stored beside it. If each feature had to
remember all such values, a restore or an export would sooner or later drop one without a word. So they are listed here,
once. From this list follow the key in volume files, the field in the API, `volume export`, `volume apply`,
`volume status`, the history, the comparison of backups, removal, and `volume restore`.

A fact's value is a text, and "" means that the volume doesn't have the fact. core/facts/values.py stores the values.
"""

from __future__ import annotations

import re
from collections.abc import Callable
from typing import NamedTuple

from volstore.common.units import format_duration, parse_duration

TRUE, FALSE = "true", "false"
"""The values of a switch."""


class Fact(NamedTuple):
    name: str
    """Its key in volume files and in the state. It is stored, so it never changes."""
    level: int
    """The feature level that every member needs before a command may set it."""
    is_switch: bool = False
    """Files and the API give it as true or false."""
    of_disk: bool = False
    """It describes the disk, so it outlasts a deregister, and only a register can state it."""
    longest: int = 256
    """The most characters of its value."""
    normalized: Callable[[str], str] = str
    """A given value as it is stored, so that `volume apply` finds no change between two spellings."""

    @property
    def api_name(self) -> str:
        return self.name.title().replace("_", "")

    def shown(self, value: str) -> str | bool:
        """The value as files and the API have it."""
        return value == TRUE if self.is_switch else value


def _normal_schedule(text: str) -> str:
    """A text that is no schedule stays as it is, and the server says what is wrong with it."""
    found = SCHEDULE_WORDS(text)
    try:
        durations = [format_duration(parse_duration(duration)) for duration in found.groups()] if found else []
    except ValueError:
        return text
    return "every {}, kept for {}".format(*durations) if durations else text


SCHEDULE_WORDS = re.compile(r"every +(\S+), *kept for +(\S+)").fullmatch
FAILOVER = Fact("failover", level=10)
SCHEDULE = Fact("snapshot_schedule", level=10, normalized=_normal_schedule)
SNAPSHOT_PARAMETERS = Fact("snapshot_parameters", level=10, longest=1024)
PROTECTED = Fact("protected", level=10, is_switch=True)
CLASS = Fact("class", level=10, of_disk=True)

FACTS = (
    FAILOVER,
    SCHEDULE,
    SNAPSHOT_PARAMETERS,
    PROTECTED,
    CLASS,
    Fact("subdirectory", level=10, of_disk=True),
    # Not plain "owner": earlier releases ignored such a field in a register, and programs send it as a label.
    Fact("directory_owner", level=10, of_disk=True),
    Fact("directory_group", level=10, of_disk=True),
    Fact("directory_mode", level=10, of_disk=True),
)
BY_NAME = {fact.name: fact for fact in FACTS}


def for_the_api(values: dict[str, str]) -> dict[str, str | bool]:
    """Stored values by their names in the API."""
    return {fact.api_name: fact.shown(values[fact.name]) for fact in FACTS if values.get(fact.name)}
