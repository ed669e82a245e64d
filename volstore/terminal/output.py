"""Prints answers and errors: as aligned text like Nomad's, with colours on a terminal, or in a form for programs.

All output goes through here, because names and errors come from users and drivers, and their control characters must
not reach a terminal.
"""

import json
import os
import re
import shutil
import sys
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager, redirect_stdout
from dataclasses import dataclass
from datetime import datetime
from io import StringIO
from pathlib import Path
from typing import Any

import click

from volstore.client import ClientError, HttpError
from volstore.common.private_files import replace_private
from volstore.common.text import bytes_text as bytes_text
from volstore.common.text import in_quotes, json_text, printable
from volstore.protocol.refusals import AMBIGUOUS
lazy from volstore.terminal.template import Template, TemplateError

NONE = "<none>"
_BAD = ("false", "failed", "down", "lost", "left", "agent stopped")


class Failed(click.ClickException):
    """The command has failed. It prints one line on stderr, and exits with code 1."""

    def show(self, file: Any = None) -> None:
        complain(self.message)


class NotFound(Failed):
    """There is no such object."""


class FailedInLines(Failed):
    """The error has several lines, such as one for each of the user's choices."""

    def show(self, file: Any = None) -> None:
        for line in self.message.splitlines():
            complain(line)


def complain(text: str) -> None:
    """Print one line on stderr. `text` may quote users or servers, so line breaks are removed and control characters
    escaped."""
    click.echo(" ".join(_cell(line.strip()) for line in text.splitlines() if line.strip()), err=True)


def show_warnings(listed: str) -> None:
    """Print each of an answer's `Warnings` on a line of its own. Servers send them as a heading with a list of
    points."""
    for line in listed.split("\n* ")[1:] or filter(None, [listed]):
        complain(f"Warning: {line}")


@contextmanager
def failing(doing: str, *, with_choices: bool = False) -> Iterator[None]:
    """Turn a failed request in the block into Failed, with the message "Error DOING: REASON".
    `with_choices` says that any refusal may list commands to choose from, each on a line of its own."""
    try:
        yield
    except ClientError as error:
        if isinstance(error, HttpError) and (error.reason == AMBIGUOUS or (with_choices and "\n" in error.text)):
            raise FailedInLines(f"Error {doing}: {error.text}") from None
        raise Failed(f"Error {doing}: {error}") from None


def write_private(target: Path, content: bytes) -> None:
    """Write a file that only its owner may read, atomically. Raises Failed."""
    try:
        replace_private(target, content)
    except OSError as error:
        raise Failed(f"Error writing {target}: {error.strerror}") from None


def write_example(path: Path, text: str, what: str) -> None:
    """Write an example to a new file, or to standard output if the path is `-`. `what` names it in messages. Raises
    Failed."""
    if str(path) == "-":
        echo(text.removesuffix("\n"))
        return
    try:
        with path.open("x", encoding="utf-8") as opened:
            opened.write(text)
    except FileExistsError:
        raise Failed(f'{what.capitalize()} "{path}" already exists') from None
    except OSError as error:
        raise Failed(f"Failed to write {path}: {error.strerror}") from None
    echo(f"Example {what} written to {path}")


def _cell(value: object) -> str:
    """Format `value` as printable text. Booleans and empty values look as in Nomad's output."""
    if value is None or value == "":
        return NONE
    return printable(str(value).lower() if isinstance(value, bool) else str(value))


class CanNotPrint(Exception):
    """The output can't be written, for example because a disk is full. A closed pipe raises BrokenPipeError instead."""


def echo(text: str = "") -> None:
    """Print lines with their control characters escaped, because `text` may quote users. Raises CanNotPrint and
    BrokenPipeError."""
    _write(printable(text, also="\n\t"))


def _write(text: str) -> None:
    try:
        click.echo(text)
    except BrokenPipeError:
        raise
    except OSError as error:
        raise CanNotPrint(f"can't write the output: {error.strerror}") from None


def _colour_is_forced() -> bool:
    ctx = click.get_current_context(silent=True)
    return ctx is not None and bool(ctx.color)


def _in_colour() -> bool:
    return (sys.stdout.isatty() or _colour_is_forced()) and not os.environ.get("NO_COLOR")


def fields(pairs: Sequence[tuple[str, object]]) -> None:
    """Print `Name = value` lines, with the equals signs aligned."""
    pairs = [(printable(name), value) for name, value in pairs]
    width = max(len(name) for name, _ in pairs)
    for name, value in pairs:
        text = _cell(value)
        label = f"{name:<{width}}"
        if _in_colour():
            label = click.style(label, bold=True)
            text = click.style(text, fg="red") if text in _BAD else text
        _write(f"{label} = {text}")


def describe(item: Mapping[str, Any]) -> None:
    """Print an object's name, description and metadata."""
    fields([("Name", item["Name"]), ("Description", item["Description"] or "<none>")])
    if item["Meta"]:
        echo("\nMetadata")
        fields(sorted(item["Meta"].items()))


def table(headers: Sequence[str], rows: Sequence[Sequence[object]]) -> None:
    """Print columns, two spaces apart."""
    lines = [list(map(printable, headers)), *([_cell(cell) for cell in row] for row in rows)]
    widths = [max(len(line[column]) for line in lines) for column in range(len(headers))]
    red = {word: click.style(word, fg="red") for word in _BAD} if _in_colour() else {}
    heading, *texts = (
        "  ".join(red.get(cell, cell) + " " * (width - len(cell)) for cell, width in zip(line, widths, strict=True))
        for line in lines
    )
    heading = click.style(heading.rstrip(), bold=True) if _in_colour() else heading.rstrip()
    _write("\n".join((heading, *map(str.rstrip, texts))))


def print_json(value: Any) -> None:
    """Print JSON as Nomad's -json does, with sorted keys and an indentation of four."""
    echo(json_text(value, indent=4, sort_keys=True))


FORMS = ("table", "wide", "json", "jsonl", "yaml", "template")


@dataclass(frozen=True, slots=True)
class Form:
    """The form of a command's output, which is one of FORMS. "table" and "wide" are for people, and the others for
    programs."""

    name: str = "table"
    template: Template | None = None

    @property
    def for_people(self) -> bool:
        return self.name in ("table", "wide")

    @property
    def wide(self) -> bool:
        return self.name == "wide"

    def prints(self, value: Any) -> bool:
        """Print `value` if the form is for programs. Otherwise return False, and the caller prints it for people.
        Raises Failed."""
        match self.name:
            case "json":
                print_json(value)
            case "jsonl":
                for item in value if isinstance(value, list) else [value]:
                    echo(json_text(item, separators=(",", ":"), sort_keys=True))
            case "yaml":
                echo(to_yaml(value))
            case "template":
                assert self.template is not None

                try:
                    # Nothing is escaped here, because scripts need the exact values.
                    _write(self.template.render(value))
                except TemplateError as error:
                    raise Failed(f"-t: {error}") from None
        return not self.for_people


def read_form(name: str | None, as_json: bool, template: str | None) -> Form:
    """Return the form that the options --output, --json and -t ask for. Raises click.UsageError."""
    asked = {name, "json" if as_json else None, None if template is None else "template"} - {None}
    if len(asked) > 1:
        raise click.UsageError("give one of --output, --json and -t" if name else "give --json or -t, not both")
    if asked == {"template"}:
        if template is None:
            raise click.UsageError("--output template needs a template: -t TEMPLATE")

        try:
            return Form("template", Template(template))
        except TemplateError as error:
            raise click.UsageError(f"-t: {error}") from None
    return Form(name or ("json" if as_json else "table"))


def only_match(
    found: Sequence[Any], wanted: str, what: str, show: Callable[[Sequence[Any]], None] | None = None
) -> Any:
    """Return the only item in `found`, which has the objects whose ID begins with `wanted`. `what` names their kind.

    Raises Failed if there is none or more than one. If there are several, `show` prints them first.
    """
    if not found:
        raise NotFound(f'No {what}(s) with prefix or ID "{wanted}" found')
    if len(found) > 1:
        if show is not None:
            show(found)
        raise Failed(f'Prefix "{wanted}" matched multiple {what}s ({len(found)}); give the whole ID')
    return found[0]


def end_of(token: Mapping[str, Any]) -> str:
    """Format the time at which a token expires, in local time."""
    end = token.get("ExpirationTime")
    return f"{datetime.fromisoformat(end).astimezone():%Y-%m-%d %H:%M:%S}" if end else "never"


def ago(nanoseconds: object, now: float) -> str:
    """Say how long ago a time was, in its two largest units. The time is in nanoseconds, and `now` in seconds, both
    since 1970."""
    if not isinstance(nanoseconds, int) or nanoseconds <= 0:
        return NONE
    seconds = max(0, int(now - nanoseconds / 1e9))
    parts = []
    for unit, size in (("d", 86400), ("h", 3600), ("m", 60), ("s", 1)):
        if seconds >= size:
            parts.append(f"{seconds // size}{unit}")
            seconds %= size
    return "".join(parts[:2] or ["0s"]) + " ago"


# The part below shows output that is taller than the terminal in a pager, as git does. That is $PAGER, or else less.


class Captured(StringIO):
    """Collects output in the form that it would have on `target`, so with colours if that is a terminal."""

    def __init__(self, target: Any) -> None:
        super().__init__()
        self._is_terminal = bool(target.isatty())

    def isatty(self) -> bool:
        return self._is_terminal


@contextmanager
def paged() -> Iterator[None]:
    """Collect the block's output, and show it at the end, even after an error. Output that doesn't fit the terminal
    goes to the pager."""
    text = Captured(sys.stdout)
    try:
        with redirect_stdout(text):
            yield
    finally:
        if _height(text.getvalue()) < shutil.get_terminal_size().lines:
            click.echo(text.getvalue(), nl=False)
        else:
            # As in git, these options keep the colours, and leave the text on the terminal.
            os.environ.setdefault("LESS", "FRX")
            click.echo_via_pager(text.getvalue().removesuffix("\n"), color=True)


def _height(text: str) -> int:
    """Count the lines that the text takes on the terminal, where long lines wrap."""
    columns = shutil.get_terminal_size().columns
    return sum(1 + max(0, len(click.unstyle(line)) - 1) // columns for line in text.splitlines())


# The part below writes JSON's values as YAML, in the block style that people expect.


_PLAIN = re.compile(r"[A-Za-z_/][\w./-]*( [\w./-]+)*", re.ASCII)
_NO_STRINGS = frozenset(("true", "false", "yes", "no", "on", "off", "y", "n", "null"))
"""YAML 1.1 reads these words as booleans or null, even in capitals, so they need quotes."""


def to_yaml(value: Any) -> str:
    return "\n".join(_lines(value))


def _lines(value: Any) -> list[str]:
    lines: list[str] = []
    if isinstance(value, dict) and value:
        for key in sorted(value):
            first, *rest = _lines(value[key])
            if value[key] and isinstance(value[key], dict | list):
                lines += [f"{_scalar(key)}:", f"  {first}", *(f"  {line}" for line in rest)]
            else:
                lines.append(f"{_scalar(key)}: {first}")
    elif isinstance(value, list) and value:
        for item in value:
            first, *rest = _lines(item)
            lines += [f"- {first}", *(f"  {line}" for line in rest)]
    else:
        lines.append(_scalar(value))
    return lines


def _scalar(value: Any) -> str:
    """Format a value as in JSON, but leave out the quotes of a string that can't be mistaken for another value."""
    if isinstance(value, str) and _PLAIN.fullmatch(value) and value.lower() not in _NO_STRINGS:
        return value
    return in_quotes(value) if isinstance(value, str) else json.dumps(value)


def space_text(usage: Mapping[str, Any] | None) -> str:
    """Describe a volume's use of space, as in `1.0 GiB of 10 GiB (10%)`. Returns "" if that isn't known, as for a block
    device."""
    return _usage_text(usage, "Bytes", bytes_text)


def inodes_text(usage: Mapping[str, Any] | None) -> str:
    return _usage_text(usage, "Inodes", "{:,}".format)


def _usage_text(usage: Mapping[str, Any] | None, unit: str, shown: Callable[[int], str]) -> str:
    used, available, total = ((usage or {}).get(name + unit, 0) for name in ("Used", "Available", "Total"))
    whole = used + available if available else total  # Like df, this doesn't count the space that is reserved for root.
    return f"{shown(used)} of {shown(whole)} ({used / whole:.0%})" if whole and (used or available) else ""
