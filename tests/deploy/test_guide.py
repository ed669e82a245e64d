"""Follows the manual from a clone to a cluster, word by word: its commands work, and print the shown output."""

import os
import re
import shlex
import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path
from typing import IO

import pytest

from tests.deploy.machines import ROOT, Machines, NoMachines
from volstore.drill.targets.namespaces import missing

WALKED = [
    ("docs/guides/install", "The Debian package"),
    ("docs/setups/init", "Write the servers' files"),
    ("docs/setups/init", "Set up the backup timer"),
    ("docs/setups/recovery", "Check the last backup"),
    ("docs/setups/init", "Renew the servers' certificates"),
    ("docs/setups/init", "Add and replace a server by hand"),
]
if os.environ.get("WHOLE_GUIDE"):  # `make try-guide`: each start of a server costs seconds of the processor
    WALKED[2:2] = [("docs/setups/cluster", "Restart all servers"), ("docs/setups/init", "A lost disk")]
_BLOCK = re.compile(r"^```(sh)?\n(.*?)^```$", re.MULTILINE | re.DOTALL)
_END = "-- done\n"
_SERVED = "import ssl; print(ssl.get_server_certificate(('10.0.0.1', 4646)))"


def blocks(*sections: tuple[str, str]) -> Iterator[tuple[bool, str]]:
    """The blocks of these pages' sections: whether each one is commands, and its text."""
    for page, section in sections:
        _, found, rest = (ROOT / f"{page}.md").read_text().partition(f"## {section}\n")
        assert found, f"{page}.md has no section {section!r}"
        for kind, text in _BLOCK.findall(rest.partition("\n##")[0]):
            yield kind == "sh", text


@contextmanager
def shell(machines: Machines, directory: Path) -> Iterator[tuple[IO[str], IO[str]]]:
    """The input and the output of one shell for all that is pasted. It ends at the first command that fails."""
    with subprocess.Popen(
        [*machines.here(), "bash", "-e"],
        cwd=directory,
        env=machines.environment,
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    ) as process:
        assert process.stdin is not None
        assert process.stdout is not None
        try:
            yield process.stdin, process.stdout
        finally:
            process.kill()


def paste(terminal: tuple[IO[str], IO[str]], commands: str) -> str:
    """Run commands, and return their output."""
    commands = commands.strip()
    # It fails while there are problems: a new node catches up, and the disk of a busy machine may be slow for a moment.
    waiting = r"until \1 >health; do sleep 0.5; done; cat health"
    commands = re.sub("^ *(volstore operator health)$", waiting, commands, flags=re.MULTILINE)
    terminal[0].write(f"{commands}\necho {_END}")
    terminal[0].flush()
    printed: list[str] = []
    while (line := terminal[1].readline()) != _END:
        printed.append(line)
        assert line, f"{commands}\nfailed:\n{''.join(printed)}"
    return "".join(printed)


def shape(text: str) -> list[str]:
    """The lines without parts that differ between two runs: the leader, dates, figures, digests, and columns'
    widths."""
    lines = [" ".join(line.split()) for line in text.strip().splitlines()]
    return [re.sub(r"\b(leader|follower|[0-9a-f]{12,})\b|\d+(\.\d+)?(ms|µs|s)?", "…", line) for line in lines]


def test_the_guide_leads_from_a_clone_to_a_cluster(tmp_path: Path) -> None:
    if why := missing():
        pytest.skip(why)
    clone = tmp_path / "clone"
    clone.mkdir()
    certificate, issued = tmp_path / "cluster/tls/server-s1.pem", ""
    try:
        machines = Machines(tmp_path, "10.0.0.100", [f"10.0.0.{number}" for number in (1, 2, 3, 4)])
        with machines, shell(machines, clone) as terminal:
            printed = ""
            for is_commands, text in blocks(*WALKED):
                if not is_commands:
                    assert shape(printed) == shape(text)
                    continue
                printed = paste(terminal, text)
                if "volstore init " in text:  # The page says to run the commands that it prints.
                    commands = [line for line in printed.splitlines() if line.startswith("  ")]
                    assert commands, printed
                    for command in commands:
                        printed = paste(terminal, command)
                    issued = issued or certificate.read_text()
            served = paste(terminal, f"{sys.executable} -c {shlex.quote(_SERVED)}")
            assert served.strip() == certificate.read_text().strip() != issued.strip(), "it wasn't renewed"
    except NoMachines as error:
        pytest.skip(str(error))
    assert not list(clone.rglob("*.pem")), "`git add` would publish keys in the clone, and `make clean` remove them"
