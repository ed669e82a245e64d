"""The manual page of the command line, from the commands' own help: `python manual.py > volstore.1`."""

from collections.abc import Iterator
from importlib.metadata import version

import click

from volstore.cli import PROGRAM, volstore
from volstore.terminal.arguments import HELP_OPTIONS, Commands

_WIDTH = 78


def page() -> str:
    """The page, in the language of man(7)."""
    summary = volstore.get_short_help_str(200).rstrip(".")
    parts = [f'.TH VOLSTORE 1 "" "volstore {version("volstore")}"', ".SH NAME", f"{PROGRAM} \\- {_plain(summary)}"]
    for context in _commands(click.Context(volstore, info_name=PROGRAM, terminal_width=_WIDTH, **HELP_OPTIONS)):
        command = context.command
        text = command.get_whole_help(context) if isinstance(command, Commands) else command.get_help(context)
        lines = map(_plain, text.splitlines())
        parts += [f'.SH "{context.command_path.upper()}"', ".nf", *lines, ".fi"]
    return "\n".join(parts) + "\n"


def _commands(context: click.Context) -> Iterator[click.Context]:
    yield context
    if isinstance(context.command, Commands):
        for name in context.command.taught(context):
            command = context.command.get_command(context, name)
            assert command is not None
            yield from _commands(click.Context(command, context, info_name=name, terminal_width=_WIDTH))


def _plain(line: str) -> str:
    """A line that roff prints as it is."""
    escaped = line.replace("\\", "\\e").replace("-", "\\-")
    return f"\\&{escaped}" if escaped.startswith((".", "'")) else escaped


if __name__ == "__main__":
    print(page(), end="")
