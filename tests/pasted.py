"""Commands in our guides, run as if pasted in order, and their output beside what the guide shows.

A fenced block with lines that begin with `$ ` is a session of a terminal. What follows a command is its output, or the
rest of its here-document. In shown output `…` stands for anything; times, identifiers and indexes may differ.
A block after `<!-- not run: REASON -->` is left out. `python -m tests.pasted GUIDE ADDRESS` prints what a guide's
commands answer at a running node, to paste it there.
"""

import os
import re
import subprocess
import sys
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path

PORT = "4646"
"""The port that guides write; the node that answers may have another."""
_BLOCK = re.compile(r"^(?:<!-- not run: (.+) -->\n+)?```\w*\n((?:.*\n)*?)```$", re.MULTILINE)
_HERE_DOCUMENT = re.compile(r"<<-?\s*'?(\w+)'?")
_VARIES = (
    r"(?:\d{4}-\d\d-\d\d[T ]\d\d:\d\d:\d\d(\.\d+)?Z?"  # times
    r"|\b\d\d:\d\d:\d\d\b"
    r"|\b[0-9a-f]{8}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{4}-[0-9a-f]{12}\b"  # identifiers
    r"|(?<=\bindex )\d+|(?<=Index\":)\d+|(?<=Index = )\d+"
    r"|\b\d+\.\d{3,}\b)"  # durations
)
_FREE = re.compile(f"…|{_VARIES}")


@dataclass(frozen=True, slots=True)
class Step:
    """One command, and its output in the guide."""

    line: int
    command: str
    shown: str
    not_run: str = ""
    """Why it is left out, "" if it isn't."""

    def agrees(self, output: str) -> bool:
        """Whether the output equals that in the guide, except for parts that differ from run to run."""
        pattern, end = "", 0
        for free in _FREE.finditer(self.shown):
            pattern += re.escape(self.shown[end : free.start()]) + (".*" if free[0] == "…" else _VARIES)
            end = free.end()
        return re.fullmatch(pattern + re.escape(self.shown[end:]), output.rstrip(), re.DOTALL) is not None


def agreed(command):
    """The command with --yes if it may ask a question, for a test that types a printed command without a terminal."""
    return re.sub(r"node (fence|replace)(?= )|failover resume|bin empty|service stop", r"\g<0> --yes", command)


def steps(guide: str) -> list[Step]:
    """All commands in a guide's text, in order."""
    found: list[Step] = []
    for block in _BLOCK.finditer(guide):
        if re.search(r"^\$ ", block[2], re.MULTILINE):
            first = guide.count("\n", 0, block.start(2)) + 1
            found += _of_session(block[2].splitlines(), first, block[1] or "")
    return found


def _of_session(lines: Sequence[str], first: int, not_run: str) -> Iterator[Step]:
    at = 0
    while at < len(lines):
        start = at
        if not lines[at].startswith("$ "):
            raise ValueError(f"line {first + at}: a session begins with `$ `, not with {lines[at]!r}")
        command = [lines[at][2:]]
        here = _HERE_DOCUMENT.search(command[0])
        at += 1
        while (here and command[-1] != here[1]) or command[-1].endswith("\\"):
            command.append(lines[at])
            at += 1
        shown = at
        while at < len(lines) and not lines[at].startswith("$ "):
            at += 1
        yield Step(first + start, "\n".join(command), "\n".join(lines[shown:at]), not_run)


def outputs(session: Sequence[Step], address: str, folder: Path, under: Sequence[str] = ()) -> list[str]:
    """The commands' output, standard error included, in one shell in `folder`, with a node at HOST:PORT. `under`: the
    program that starts the shell."""
    port = address.rpartition(":")[2]
    script = "\n".join(f"{step.command.replace(PORT, port)}\nprintf '\\0'" for step in session)
    environment = {name: value for name, value in os.environ.items() if not name.startswith(("VOLSTORE_", "NOMAD_"))}
    environment |= {"VOLSTORE_ADDR": f"http://{address}", "PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
    environment["TMPDIR"] = str(folder)
    ran = subprocess.run(
        [*under, "bash", "-c", script],
        cwd=folder,
        env=environment,
        stdin=subprocess.DEVNULL,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        timeout=540,
        check=False,
    )
    # The port's digits may also be a part of an identifier or of a size.
    return re.sub(rf"\b{port}\b", PORT, ran.stdout.decode()).split("\0")[:-1]


def main() -> None:
    guide, address = sys.argv[1:]
    session = [step for step in steps(Path(guide).read_text(encoding="utf-8")) if not step.not_run]
    for step, output in zip(session, outputs(session, address, Path.cwd()), strict=True):
        sys.stdout.write(f"$ {step.command}\n{output.rstrip()}".rstrip() + "\n")


if __name__ == "__main__":
    main()
