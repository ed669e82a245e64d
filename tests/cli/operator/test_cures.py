"""The command line takes every command that a cure names: in a kind's declaration, or in the source of health."""

import ast
import re
import shlex
from itertools import takewhile
from pathlib import Path

import click
import pytest

from volstore.cli import volstore
from volstore.registry.health import checks
from volstore.registry.health.problem import KINDS, Problem
from volstore.terminal.command_names import SECOND_NAMES

FILES = sorted(Path(checks.__file__).parent.rglob("*.py"))
SAMPLES = {"SIZE": "1GiB", "DURATION": "1h"}


def parse(line, *, in_prose=False):
    """Return the command's parameters, without running it. A command in prose ends at the first ordinary word after its
    verb, and may lack its arguments."""
    line = re.sub("|".join(SAMPLES), lambda found: SAMPLES[found[0]], line)
    assert not line.startswith(tuple(f"volstore {name}" for name in SECOND_NAMES)), f"the help lacks: {line}"
    _, *words = shlex.split(line)
    command, context = volstore, click.Context(volstore, **volstore.context_settings)
    while isinstance(command, click.Group) and words and not words[0].startswith("-"):
        command = command.get_command(context, words.pop(0))
        assert command is not None, f"no such command: {line}"
    if in_prose:
        words = list(takewhile(lambda word: not word[0].islower(), words))
    try:
        with command.make_context(line, words, parent=context) as parsed:
            return parsed.params
    except click.exceptions.Exit:
        assert "--help" in words, line
    except click.MissingParameter:
        assert in_prose, f"something is missing: {line}"
    return {}


def text_of(node):
    """Return the text of an expression, with 1 for each part that isn't constant."""
    if isinstance(node, ast.JoinedStr):
        return "".join(map(text_of, node.values))
    return node.value if isinstance(node, ast.Constant) and isinstance(node.value, str) else "1"


def built_by(call, path):
    """Return the command that a call of one of the helpers for cures builds, or ""."""
    helper = ast.unparse(call.func).rpartition(".")[2]
    if helper not in ("command_line", "advice", "_command"):
        return ""
    verb, *ids = map(text_of, call.args)
    if verb in ("1", "volume 1"):  # A helper passes on its caller's verb.
        return ""
    if helper == "_command":
        verb, ids = f"volume {verb}", ["1", *ids]
    elif helper == "advice" and path.parent.name == "backups":
        verb, ids = f"volume backup {verb}", ["1"]
    elif verb == "node fence-device set":  # The sentence adds the second argument.
        ids.append("PROGRAM")
    options = [f"--{keyword.arg or 'namespace'}=1" for keyword in call.keywords]
    return " ".join(["volstore", verb, *options, "--", *ids])


def named_in(node, path):
    """Yield each command in this code, and whether it stands in prose. Docstrings and declarations are left out."""
    if isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant):
        return
    if isinstance(node, ast.Call):
        if ast.unparse(node.func) in ("declare", "re.compile"):
            return
        if line := built_by(node, path):
            yield line, False
    if isinstance(node, ast.Constant):
        for quoted, in_prose in re.findall(r"`(volstore [^`]+)`|(?<!-u )(volstore [\w =-]+)", text_of(node)):
            yield quoted or in_prose, not quoted
    # A dictionary's keys are never printed: they are the stored texts that the wording replaces.
    for child in node.values if isinstance(node, ast.Dict) else ast.iter_child_nodes(node):
        yield from named_in(child, path)


@pytest.mark.parametrize("names", [(), ("n1", "p", "default", "db"), ("-n", "p", "team", "--x; '{y}")])
def test_the_declared_cures_can_be_typed(names):
    cures = " ".join(Problem(kind, "", *names).cure for kind in KINDS)
    lines = re.findall(r"`(volstore [^`]+)`", cures)
    assert len(lines) == cures.count("volstore "), "each command stands between backticks"
    parsed = [parse(line) for line in lines]
    assert {found["volume_id"] for found in parsed if "volume_id" in found} == {names[-1] if names else "ID"}


def test_the_cures_that_checks_word_themselves_can_be_typed():
    found = {named for path in FILES for named in named_in(ast.parse(path.read_text()), path)}
    assert {("volstore volume copy replace -- 1 1", False), ("volstore operator failover resume", True)} <= found
    for line, in_prose in sorted(found):
        parse(line, in_prose=in_prose)


@pytest.mark.parametrize("line", ["volume enlarge db", "volume expand db", "volume expand --to 1GiB db", "agent-info"])
def test_a_wrong_cure_would_be_found(line):
    with pytest.raises((AssertionError, click.UsageError)):
        parse(f"volstore {line}")
