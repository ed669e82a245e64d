"""The commands by which machines join, as `volstore setup server` and `volstore node replace` print them."""

import re


def with_tokens(printed):
    """The same text with each token in its command, so that a test can type the command as a single line."""
    return re.sub(r"--join -(.*)\n  When it asks, paste this token: (\S+)", r"--join \2\1", printed)
