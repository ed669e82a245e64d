"""A join token is on no command line that setup prints."""

import os
import pty
import re
import subprocess
import sys

from tests.process.sites import a_site


def test_the_printed_command_asks_for_the_token_and_doesnt_show_it():
    with a_site() as site:
        printed = site.done(*site.server("s1"))
        options, token = re.search(r"volstore setup server (.*)\n.*: (volstore-server-\S+)", printed).groups()
        assert options == "--join -"
        command = [sys.executable, "-m", "volstore", *map(str, site.server("s2", *options.split()))]
        ours, theirs = pty.openpty()
        with (
            os.fdopen(ours, "r+b", buffering=0) as terminal,
            subprocess.Popen(
                command,
                stdin=theirs,
                stdout=theirs,
                stderr=theirs,
                env={**os.environ, **site.variables},
                start_new_session=True,
            ) as process,
        ):
            os.close(theirs)
            shown = b""
            while b"hidden): " not in shown:
                shown += terminal.read(4096)
            terminal.write(f"{token}\n".encode())
            while b"s2 is a server of the cluster" not in shown:
                shown += terminal.read(4096)
            assert (process.wait(), token.encode() in shown) == (0, False)
