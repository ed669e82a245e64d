"""The commands that people type most often start quickly, because they import little."""

import asyncio
import json
import os
import pty
import subprocess
import sys

import click
import pytest

from volstore.cli import volstore
from volstore.terminal.command_names import FIRST_SCREENS, SUMMARIES

pytestmark = pytest.mark.main_job

PROGRAM = """
import json, sys
before = set(sys.modules)
from volstore.cli import main
code = main(sys.argv[1:])
print(json.dumps([code, sorted(set(sys.modules) - before)]), file=sys.stderr)
"""
LIGHT_PACKAGES = {"cli", "terminal", "client", "common", "protocol"}
SLOW_IN_THE_STANDARD_LIBRARY = {"asyncio", "concurrent", "ctypes", "decimal", "logging"}


def imported_by(line):
    """The modules that a command imports when it prints on a terminal, where it shows the most."""
    ours, theirs = pty.openpty()
    try:
        command = [sys.executable, "-c", PROGRAM, *line.split()]
        variables = os.environ | {"LINES": "100", "COLUMNS": "200"}  # No pager is needed.
        done = subprocess.run(command, stdout=theirs, stderr=subprocess.PIPE, env=variables, timeout=120, check=True)
    finally:
        os.close(ours)
        os.close(theirs)
    code, modules = json.loads(done.stderr.splitlines()[-1])
    assert code == 0, done.stderr
    return modules


@pytest.mark.parametrize(("line", "most"), [("--help", 30), ("status", 45), ("volume list", 45)])
async def test_a_common_command_imports_no_slow_library_and_few_of_our_modules(line, most, registries, monkeypatch):
    """To mend a failure, import the new module with `lazy import`."""
    _, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    modules = await asyncio.to_thread(imported_by, line)
    libraries = {name.partition(".")[0] for name in modules}
    assert libraries - (sys.stdlib_module_names - SLOW_IN_THE_STANDARD_LIBRARY) == {"click", "volstore"}
    ours = [name for name in modules if name.startswith("volstore.")]
    assert {name.split(".")[1] for name in ours} <= LIGHT_PACKAGES
    assert len(ours) <= most, ours


def test_the_first_help_has_the_summaries_of_the_commands_themselves():
    own = {}
    for names in FIRST_SCREENS[""].titles.values():
        for name in names:
            command = volstore
            for word in name.split():
                command = command.get_command(click.Context(command), word)
            own[name] = command.get_short_help_str()
    assert own == SUMMARIES
