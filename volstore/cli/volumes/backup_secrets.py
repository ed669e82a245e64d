"""Reads the files with a backup target's secrets and password. No error quotes a line, which may be a secret."""

from __future__ import annotations

import re

from volstore.cli_common import arguments
from volstore.cli_common.output import Failed, complain

_VARIABLE = re.compile(r"""(?:export\s+)?(\w+)\s*=\s*(?:"(.*?)"|'(.*?)'|(.*?))(?:\s+#.*)?""", re.ASCII).fullmatch
_ESCAPE = re.compile(r'\\[$`"\\]').search
_PROFILE = re.compile(r"\[[-\w. ]+\]").fullmatch
_OTHER_NAMES = {"AWS_REGION": "AWS_DEFAULT_REGION", "REGION": "AWS_DEFAULT_REGION"}
_AS_PRINTED = re.compile(r"^Password +=[ \t]+([0-9a-f]{40})\s*$", re.MULTILINE).search


def read_secrets(file: str) -> dict[str, str]:
    """Read lines of the form NAME=VALUE, with quotes and comments as in a shell, or AWS's file with one profile."""
    from volstore.protocol.backup_jobs import VARIABLES  # This loads msgspec, which the help doesn't need.

    text, name = arguments.read_file(file)
    found: dict[str, str] = {}
    for number, line in enumerate(map(str.strip, re.split(r"\r\n?|\n", text)), 1):
        where = f"line {number} of {name}"
        if not line or line.startswith("#") or (_PROFILE(line) and not found):
            continue
        if (pair := _VARIABLE(line)) is None:
            cure = "the file may have only one profile" if _PROFILE(line) else "write it as NAME=VALUE"
            raise Failed(f"Error in {where}: {cure}")
        variable = _OTHER_NAMES.get(pair[1].upper(), pair[1].upper())
        if variable == "RESTIC_REPOSITORY":
            complain(f"Ignoring RESTIC_REPOSITORY in {where}, because the command names the target")
        elif variable not in VARIABLES:
            proxy = ". A proxy belongs into the environment of the node agents" * variable.endswith("_PROXY")
            raise Failed(f"Error in {where}: a target's secrets may set only {', '.join(VARIABLES)}{proxy}")
        elif _ESCAPE(pair[2] or "") or "\\" in (pair[4] or ""):
            # Version 0.4.0 kept such a backslash, so neither reading is certain to be the target's password.
            raise Failed(
                f"Error in {where}: a shell would drop a backslash of this value. Put the value into single quotes, "
                "where each character stands for itself. If volstore 0.4.0 has set the target up, keep the backslash"
            )
        else:
            found[variable] = pair[2] or pair[3] or pair[4] or ""
    return found


def read_password(file: str) -> str:
    """Read a file that has only the password, or the output of `setup` with a password that volstore has drawn."""
    text = arguments.read_file(file)[0].strip()
    return printed[1] if (printed := _AS_PRINTED(text)) else text
