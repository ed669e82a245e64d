"""The commands by which machines join, as `volstore setup server` and `volstore node replace` print them."""

import re
import shlex


def on_a_terminal(command):
    """The command with its standard output on a terminal, where alone `volstore setup server` prints join tokens."""
    return f"script -qec {shlex.quote(f'({command}) </dev/null 2>&3')} /dev/null 3>&2 </dev/null"


def with_tokens(printed):
    """The same text with each token in its command, so that a test can type the command as a single line."""
    return re.sub(r"--join -(.*)\n  When it asks, paste this token: (\S+)", r"--join \2\1", printed.replace("\r", ""))
