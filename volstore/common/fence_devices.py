"""What a fence device may consist of. The servers check it when it is set, and a node agent before each run.

ClusterLabs' fence agents read `name=value` lines, and run as root. Some of their options name a command or a file to
write, and many values end in a command line of ssh or of a remote shell.
"""

from __future__ import annotations

import re
from collections.abc import Mapping

ATTRIBUTE = "volstore.fence_dir"
"""The node attribute by which an agent says that it runs fence programs."""
GROUPS_ATTRIBUTE = "volstore.fence_groups"
"""The one by which it says that it runs groups of devices, and knows that a suspended guest isn't off."""
OFF_SECONDS, STATUS_SECONDS = 60, 20
"""The default time limits of a program's actions. `on` has that of `off`."""
LONGEST_SECONDS = 600
MOST_OPTIONS, LONGEST_VALUE = 32, 4096

_PROGRAM = re.compile(r"fence_[a-z0-9_]{1,58}")
_NO_PROOF = re.compile(
    "fence_(ack_manual|brocade|cisco_mds|compute|evacuate|heuristics_ping|ifmib|kdump|mpath|ovh|rcd_serial|sanbox2|sbd"
    "|scsi)"
)
"""What the released command of level 9 refuses, so it never changes. fence_agents.py has the whole list."""
_NAME = re.compile(r"[a-zA-Z][a-zA-Z0-9_-]{0,63}")
_FORBIDDEN = (
    (re.compile("action|option|mode|method|help|version"), "volstore chooses the action"),
    (re.compile("exec|openrc|runon.*|.*_options|.*_script|(?!api_).*_path"), "it would name a command to run"),
    (re.compile("debug|debug_file|logfile|cookie_file|token_file|plug_separator"), "a fence doesn't need it"),
    (re.compile("missing_as_off|earlyexit|network_fencing"), 'its "off" would be no proof'),
)
_CREDENTIAL = re.compile(".*(passwd|password|secret|token|key|community).*")
_PLAIN = re.compile(r"(?!-)[A-Za-z0-9_.,:/@=+%!\[\]\\-]+")
_ANY_LINE = re.compile('(?! |".*"$)[^\x00-\x1f\x7f-\xa0\u2028\u2029\ud800-\udfff]+(?<! )')
"""A program would strip outer spaces and quotes."""


def device_error(program: str, options: Mapping[str, str]) -> str:
    """Why this is no fence device; "" if it is one. The text quotes no value."""
    if not _PROGRAM.fullmatch(program):
        return "a fence program is named like fence_ipmilan, without a directory"
    if _NO_PROOF.fullmatch(program):
        return f"{program} doesn't prove that a host is off: choose a program that switches its power"
    if len(options) > MOST_OPTIONS:
        return f"a fence device has at most {MOST_OPTIONS} options"
    return next(filter(None, (_option_error(name, options[name]) for name in sorted(options))), "")


def _option_error(name: str, value: str) -> str:
    if not _NAME.fullmatch(name):
        return "an option's name begins with a letter, and has at most 64 letters, digits, _ and -"
    for pattern, why in _FORBIDDEN:
        if pattern.fullmatch(name.lower().replace("-", "_")):
            return f"the option {name} isn't allowed: {why}"
    if not 0 < len(value) <= LONGEST_VALUE:
        return f"the option {name} needs a value of 1 to {LONGEST_VALUE} characters"
    if is_credential(name):
        fits, rule = _ANY_LINE.fullmatch(value), "be one line, without spaces or quotes around it"
    else:
        fits, rule = _PLAIN.fullmatch(value), "have only letters, digits and _.,:/@=+%![]\\-, and not begin with -"
    return "" if fits else f"the value of the option {name} must {rule}"


def is_credential(name: str) -> bool:
    return bool(_CREDENTIAL.fullmatch(name.lower()))
