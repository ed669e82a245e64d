"""Extends click for this command line: options with a single dash as in Nomad, commands that are imported only when
they are used, and the options that many commands share."""

import functools
import importlib
import os
import re
import sys
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import suppress
from copy import copy
from datetime import datetime, time, timedelta
from fnmatch import fnmatch
from itertools import islice
from pathlib import Path
from typing import Any
lazy from difflib import get_close_matches

import click
from click.shell_completion import CompletionItem

from volstore.client import ClientError, Connection, SyncClient, from_environment
from volstore.common.text_files import Unreadable, decode
from volstore.terminal import contexts
from volstore.terminal.command_names import (
    FIRST_SCREENS,
    INSTEAD,
    INSTEAD_OF_FLAGS,
    SAME_AS,
    SECOND_NAMES,
    SHOWING,
    SUMMARIES,
    SYNONYMS,
    FirstScreen,
)
from volstore.terminal.output import FORMS, Failed, complain, echo, read_form, show_warnings
lazy from volstore.common.sizes import parse_size, size_doubt
lazy from volstore.common.units import parse_duration
lazy from volstore.terminal import watching
lazy from volstore.terminal.output import paged

_LONGEST_SENTENCE = 10_000
HELP_OPTIONS = {"help_option_names": ["-h", "--help"]}
MAX_FILE_BYTES = 4 << 20
"""A file that is sent in a single request may have so many bytes, which is a server's default limit for a body."""
LARGEST_FILE_BYTES = 256 << 20
"""A file that is sent in several requests may have so many bytes."""


class Duration(click.ParamType[float]):
    """Reads a duration such as 90s, 1h30m or 7d, and gives its seconds."""

    name = "duration"

    def __init__(self, *, or_seconds: bool = False) -> None:
        """With `or_seconds`, a number without a unit is accepted too, and means seconds."""
        self._or_seconds = or_seconds

    def convert(self, value: Any, parameter: click.Parameter | None, ctx: click.Context | None) -> float:
        if isinstance(value, float):
            return value

        try:
            is_number = self._or_seconds and re.fullmatch(r"\d+(\.\d*)?([eE]\d+)?", str(value))
            return float(value) if is_number else parse_duration(str(value))
        except ValueError as error:
            self.fail(str(error), parameter, ctx)


class Size(click.ParamType[int]):
    """Reads a size such as 10GiB or 500MB, and gives its bytes. A size of 0 is refused."""

    name = "size"

    def convert(self, value: Any, parameter: click.Parameter | None, ctx: click.Context | None) -> int:
        try:
            size = parse_size(str(value)) or self.fail("a size is more than 0", parameter, ctx)
        except ValueError as error:
            self.fail(str(error), parameter, ctx)
        if doubt := size_doubt(str(value)):
            complain(f"Warning: the size {doubt}")
        return size


class SingleDash(click.Command):
    """A command that accepts `-json` and `-address=x` for `--json` and `--address=x`, as Nomad's commands do.

    Its help ends with its `examples`, and `tests/cli/test_help.py` checks that each of them would be accepted. The help
    shows only the first long name of an option, because further names are there for habits, such as Nomad's.
    `sections` maps an option's name to the title under which the help shows it.
    """

    def __init__(
        self, *args: Any, examples: Sequence[str] = (), sections: Mapping[str, str] | None = None, **kwargs: Any
    ) -> None:
        super().__init__(*args, **kwargs)
        self.examples = examples
        self._sections = dict.fromkeys(_GENERAL, "General Options") if sections is None else sections

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        options = [parameter for parameter in self.get_params(ctx) if isinstance(parameter, click.Option)]
        try:
            args = _double_dashes(args, options, to_the_end=ctx.allow_interspersed_args)
            joined = {} if ctx.resilient_parsing else _joined_repeats(ctx, options, args)
            rest = super().parse_args(ctx, args)
        except click.NoSuchOption as error:
            name, command = error.option_name, _words(ctx)
            if instead := INSTEAD_OF_FLAGS.get(name) or INSTEAD_OF_FLAGS.get(f"{command} {name}"):
                raise click.UsageError(f"There is no {name}: {instead}") from None
            raise
        ctx.params |= joined
        return rest

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        if incomplete[:1] != "-" or not incomplete[1:2].isalpha():
            return super().shell_complete(ctx, incomplete)
        return [
            CompletionItem(item.value[1:], help=item.help) for item in super().shell_complete(ctx, f"-{incomplete}")
        ]

    def get_short_help_str(self, limit: int = 0) -> str:
        """Return the whole first sentence of the help, however long it is. The lists of commands wrap it."""
        return super().get_short_help_str(_LONGEST_SENTENCE)

    def format_help_text(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        super().format_help_text(ctx, formatter)
        if taught := SECOND_NAMES.get(_words(ctx)):
            formatter.write_paragraph()
            with formatter.indentation():
                formatter.write_text(f"The usual command for this job is `volstore {taught}`.")

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        """Show the command's own options first, then the common ones."""
        options = [option for option in self.get_params(ctx) if isinstance(option, click.Option)]
        sections: dict[str, list[tuple[str, str]]] = {title: [] for title in ("Options", *self._sections.values())}
        for option in options:
            if record := _by_one_name(option).get_help_record(ctx):
                sections[self._sections.get(option.name or "", "Options")].append(record)
        for title, records in sections.items():
            if records:
                with formatter.section(title):
                    formatter.write_dl(records)
        if isinstance(self, click.Group):
            self.format_commands(ctx, formatter)

    def format_epilog(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.examples:
            _write_lines(formatter, "Examples", self.examples)
        super().format_epilog(ctx, formatter)


def _joined_repeats(ctx: click.Context, options: Sequence[click.Option], args: list[str]) -> dict[str, str]:
    """Look at the options that are given twice, of which click would keep only the last value. Returns the filters,
    joined by `and`. Raises click.UsageError for any other option with two values."""
    collecting = [copy(option) for option in options]
    for option in collecting:
        option.multiple = True
    values = click.Command(None, params=[*collecting], add_help_option=False).make_parser(ctx).parse_args([*args])[0]
    joined = {}
    for option in options:
        given = values.get(name := option.name or "")
        if option.multiple or not isinstance(given, list) or len(distinct := list(dict.fromkeys(given))) < 2:
            continue
        if "--filter" not in option.opts:
            raise click.UsageError(f"{max(option.opts, key=len)} is given twice, with different values: give one", ctx)
        joined[name] = " and ".join(f"({text})" for text in distinct)
    return joined


def _write_lines(formatter: click.HelpFormatter, title: str, lines: Sequence[str]) -> None:
    """Write a section whose lines aren't wrapped."""
    with formatter.section(title):
        for line in lines:
            formatter.write(f"{'':{formatter.current_indent}}{line}\n")


def _words(ctx: click.Context, *more: str) -> str:
    """Return the words of the command that follow `volstore`, and then the words `more`."""
    return " ".join((*ctx.command_path.split()[1:], *more))


def sections_of(names: Sequence[str], patterns: Mapping[str, str]) -> dict[str, str]:
    """Build the `sections` of a command from the patterns of names that belong under each title. If several titles fit
    a name, the first counts."""
    titles: dict[str, str] = {}
    for title, some in patterns.items():
        for name in names:
            if any(fnmatch(name, pattern) for pattern in some.split()):
                titles.setdefault(name, title)
    return titles


def _by_one_name(option: click.Option) -> click.Option:
    shown = copy(option)
    further = [name for name in option.opts if name.startswith("--")][1:]
    shown.opts = [name for name in option.opts if name not in further]
    return shown


def _double_dashes(args: list[str], options: Sequence[click.Option], *, to_the_end: bool) -> list[str]:
    """Turn `-word` into `--word`, unless it is a one-letter option with its value attached.

    The values of options, and all arguments after `--`, stay as they are. Without `to_the_end`, so do the arguments
    from the first that is no option: they belong to a subcommand, which alone knows which of its options take values.

    As in Go, a switch may have a value: `-force=true` becomes `--force`, and `-force=false` is left out.
    """
    short = {name for option in options for name in option.opts if len(name) == 2}
    switches = {name for option in options if option.is_flag for name in option.opts}
    value_counts = {name: option.nargs for option in options if not option.is_flag for name in option.opts}
    rewritten: list[str] = []
    said: dict[str, bool] = {}
    rest = iter(args)
    for arg in rest:
        if arg == "--" or not (to_the_end or arg.startswith("-")):
            return [*rewritten, arg, *rest]
        is_word = len(arg) > 2 and arg[0] == "-" and arg[1].isalpha() and (arg[2].isalnum() or arg[2] in "-_=")
        attached = arg[:2] in short and not arg[2:].partition("=")[0].replace("-", "_").isidentifier()
        word = "-" + arg if is_word and not attached else arg
        name, equals, value = word.partition("=")
        if name in switches and said.setdefault(name, value == "false") != (value == "false"):
            raise click.UsageError(f"{name} is given twice, as true and as false: give one")
        # This switch keeps its value, because `=false` must be able to override a variable or a context.
        if word == "--tls-skip-verify":
            rewritten.append(f"{word}=true")
        elif name in switches and value in ("true", "false"):
            rewritten += [name] if value == "true" else []
        elif equals and name in short and name in value_counts:  # click would take the = of `-t=x` into the value.
            rewritten += [name, value]
        else:
            rewritten += [word, *islice(rest, value_counts.get(word, 0))]
    return rewritten


def _print_whole_help(ctx: click.Context, parameter: click.Parameter, value: bool) -> None:
    if value and not ctx.resilient_parsing:
        assert isinstance(ctx.command, Commands)
        echo(ctx.command.get_whole_help(ctx))
        ctx.exit()


class Commands(SingleDash, click.Group):
    """A group of commands that also accepts synonyms for some of them, and answers a mistyped command with the nearest.

    `--help-all` lists all of its commands but the second names, and `titles` has those to show under each title.
    `--help` shows only the first screen of a group that has one. See `command_names.py`.
    """

    def __init__(self, *args: Any, titles: Mapping[str, Collection[str]] | None = None, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._titles = titles or {}
        self.params.append(
            click.Option(
                ["--help-all"],
                is_flag=True,
                is_eager=True,
                expose_value=False,
                callback=_print_whole_help,
                hidden=not titles,
                help="Show all commands.",
            )
        )

    def format_help(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        screen = FIRST_SCREENS.get(_words(ctx))
        if screen is None:
            super().format_help(ctx, formatter)
            return
        self.format_usage(ctx, formatter)
        formatter.write_paragraph()
        with formatter.indentation():
            formatter.write_text(self.get_short_help_str())
        _write_lines(formatter, "Example", screen.example)
        self._write_commands(ctx, formatter, screen.titles)
        formatter.write_paragraph()
        formatter.write(f"A command's options: {ctx.command_path} COMMAND --help\n")
        formatter.write(f"All commands:        {ctx.command_path} --help-all\n")

    def get_whole_help(self, ctx: click.Context) -> str:
        """Return the text of `--help-all`."""
        formatter = ctx.make_formatter()
        self.format_usage(ctx, formatter)
        self.format_help_text(ctx, formatter)
        self.format_options(ctx, formatter)
        self.format_epilog(ctx, formatter)
        return formatter.getvalue().rstrip("\n")

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        taught = self.taught(ctx)
        titles = {title: [name for name in names if name in taught] for title, names in self._titles.items()}
        others = [name for name in taught if not any(name in names for names in titles.values())]
        self._write_commands(ctx, formatter, {**titles, "Commands": others})

    def taught(self, ctx: click.Context) -> list[str]:
        """List the commands that people are shown. `list_commands` also has the second names."""
        return [name for name in self.list_commands(ctx) if _words(ctx, name) not in SECOND_NAMES]

    def shell_complete(self, ctx: click.Context, incomplete: str) -> list[CompletionItem]:
        return [item for item in super().shell_complete(ctx, incomplete) if _words(ctx, item.value) not in SECOND_NAMES]

    def _write_commands(
        self, ctx: click.Context, formatter: click.HelpFormatter, titles: Mapping[str, Sequence[str]]
    ) -> None:
        width = max(len(name) for names in titles.values() for name in names)
        for title, names in titles.items():
            if rows := [(name.ljust(width), self._summary(ctx, name)) for name in names]:
                with formatter.section(title):
                    formatter.write_dl(rows)

    def _summary(self, ctx: click.Context, name: str) -> str:
        """`name` is a command of this group. If `SUMMARIES` has it, it may be one of a subgroup, as in `node fence`."""
        if summary := SUMMARIES.get(_words(ctx, name)):
            return summary
        command = self.get_command(ctx, name)
        assert command is not None, name
        return command.get_short_help_str()

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        try:
            return super().resolve_command(ctx, [self._meant(ctx, args[0]), *args[1:]])
        except click.UsageError:
            unknown = f"No such command {args[0]!r}"
            if instead := INSTEAD.get(_words(ctx, args[0])) or INSTEAD.get(_words(ctx, *args[:2])):
                raise click.UsageError(f"{unknown}: {instead}") from None
            nearest = self._nearest(ctx, args[0])
            hint = f" Did you mean `{ctx.command_path} {nearest}`?" if nearest else ""
            raise click.UsageError(f"{unknown}.{hint}", ctx) from None

    def _meant(self, ctx: click.Context, word: str) -> str:
        """Return the name of the command that `word` stands for, or `word` itself if it stands for none."""
        for synonym in (word, *SYNONYMS.get(word, ())):
            if same := SAME_AS.get(_words(ctx, synonym)):
                return same
            if self.get_command(ctx, synonym) is not None:
                return synonym
        return word

    def _nearest(self, ctx: click.Context, word: str) -> str:
        """Find the command whose name is most like `word`, or return "". The daily commands of subgroups count too,
        because people leave out the group, as in `volstore snapshot`."""
        own_screen = FIRST_SCREENS.get(_words(ctx), FirstScreen((), {}))
        known = {name.split()[-1]: name for names in own_screen.titles.values() for name in names}
        for typed in ("inspect", *(key.rpartition(" ")[2] for key in SAME_AS)):
            if (meant := self._meant(ctx, typed)) != typed:
                known[typed] = meant
        if "inspect" in known:
            known |= dict.fromkeys(SHOWING, known["inspect"])
        known |= {name: name for name in self.taught(ctx)}
        below = {
            name: f"{subgroup} {name}"
            for subgroup in reversed(self.taught(ctx))
            if (screen := FIRST_SCREENS.get(_words(ctx, subgroup)))
            for names in screen.titles.values()
            for name in names
        }
        for commands in (known, below):
            if close := get_close_matches(word.lower(), commands, n=1, cutoff=0.7):
                return commands[close[0]]
        return ""


class Group(Commands):
    """A group whose commands are all loaded with it."""

    command_class = SingleDash


class LazyGroup(Group):
    """A group with further commands, whose modules it imports when they are used."""

    def __init__(self, *args: Any, modules: Mapping[str, str], **kwargs: Any) -> None:
        """`modules` has the names of the further commands, and their places as "module:attribute"."""
        super().__init__(*args, **kwargs)
        self._modules = modules

    def list_commands(self, ctx: click.Context) -> list[str]:
        return [*super().list_commands(ctx), *self._modules]

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        if cmd_name not in self._modules:
            return super().get_command(ctx, cmd_name)
        module, _, attribute = self._modules[cmd_name].partition(":")
        command = getattr(importlib.import_module(module), attribute)
        assert isinstance(command, click.Command)
        return command


_CONNECTION_OPTIONS = (
    ("address", "URL", "The server [VOLSTORE_ADDR, NOMAD_ADDR; default http://127.0.0.1:4646]."),
    ("token", "SECRET", "The secret of a token [VOLSTORE_TOKEN, NOMAD_TOKEN]."),
    ("namespace", "NAME", "The namespace [VOLSTORE_NAMESPACE, NOMAD_NAMESPACE; default: default]."),
    ("region", "NAME", "The region [VOLSTORE_REGION, NOMAD_REGION; default: the server's]."),
    ("ca-cert", "FILE", "PEM file of the trusted authority, for https [VOLSTORE_CACERT, NOMAD_CACERT]."),
    ("ca-path", "DIR", "A folder of such files; --ca-cert wins [VOLSTORE_CAPATH, NOMAD_CAPATH]."),
    ("client-cert", "FILE", "PEM file of the client certificate [VOLSTORE_CLIENT_CERT, NOMAD_CLIENT_CERT]."),
    ("client-key", "FILE", "PEM file of its key [VOLSTORE_CLIENT_KEY, NOMAD_CLIENT_KEY]."),
    ("tls-server-name", "NAME", "The name in the server's certificate [VOLSTORE_TLS_SERVER_NAME, …]."),
    ("tls-skip-verify", "", "Unsafe: accept any server's certificate [VOLSTORE_SKIP_VERIFY, NOMAD_SKIP_VERIFY]."),
)


def connection_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of a connection to a command. Each is passed under the name of its field in `Connection`."""
    for option in reversed(_CONNECTION_OPTIONS):
        function = connection_option(*option)(function)
    return function


def connection_option(name: str, metavar: str, words: str) -> Callable[[Callable[..., Any]], Callable[..., Any]]:
    """Make a decorator that adds a single option of a connection."""
    return click.option(f"--{name}", _field(name), metavar=metavar, help=words)


def _field(option: str) -> str:
    return option.replace("ca-", "ca").replace("tls-skip", "skip").replace("-", "_")


def connected(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add the options of a connection to a command, and pass it a `client` that is made from them."""

    @functools.wraps(function)
    def command(*args: Any, **kwargs: Any) -> Any:
        # Without patience, a person at a terminal sees at once that no server runs.
        stale = click.get_current_context().meta.get(_STALE, False)
        client = SyncClient(_connection(kwargs, complain), warn=show_warnings, patience=0, stale=stale)
        for name in (*_FIELDS, "context", "no_color"):
            del kwargs[name]
        return function(*args, client=client, **kwargs)

    with_color = click.option("--no-color", is_flag=True, callback=_no_color, help="No colours, on a terminal too.")
    with_context = click.option("--context", metavar="NAME", help="A cluster of `volstore context` [VOLSTORE_CONTEXT].")
    forced = click.option(
        "--force-color", is_flag=True, expose_value=False, callback=_force_color, help="Colours, in a pipe too."
    )
    return connection_options(with_context(with_color(forced(command))))


def _connection(given: Mapping[str, Any], warn: Callable[[str], None] = lambda text: None) -> Connection:
    """Build the connection from the options of `connected`, the environment, and the context in use. Raises BadAddress
    and Failed."""
    if not (name := given.get("context")):
        return from_environment(os.environ, given, contexts.in_use(os.environ, given))
    context = contexts.with_learnt_servers(contexts.load().find(name))
    flags = {option: value for option, value in given.items() if value}
    connection = from_environment(os.environ, context | flags, context)
    if warning := contexts.check_destination(name, Connection(**context), connection):
        warn(f"Warning: {warning}")
    return connection


def reading(function: Callable[..., Any]) -> Callable[..., Any]:
    """Decorate a command that only shows something. It gets all that `connected` gives, and also --stale, --watch, and
    a pager for long output on a terminal."""

    @functools.wraps(function)
    def command(*args: Any, client: SyncClient, watch: bool, **kwargs: Any) -> Any:
        if watch:
            return watching.watch(lambda client: function(*args, client=client, **kwargs), client)
        if sys.stdout.isatty():
            with paged():
                return function(*args, client=client, **kwargs)
        return function(*args, client=client, **kwargs)

    return connected(stale_option(_watch(command)))


def polled(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add --watch to a command that asks no server. The command is then simply repeated."""

    @functools.wraps(function)
    def command(*args: Any, watch: bool, **kwargs: Any) -> Any:
        if watch:
            watching.poll(lambda: function(*args, **kwargs))
        return function(*args, **kwargs)

    return _watch(command)


_watch = click.option("--watch", is_flag=True, help="Show it again whenever it changes.")
_STALE = "volstore.stale"
stale_option = click.option(
    "--stale",
    is_flag=True,
    expose_value=False,
    callback=lambda ctx, parameter, value: ctx.meta.update({_STALE: value}),
    help="Read one server's own state, which needs no majority, but may be out of date.",
)
"""With this option, the client of a `connected` command makes stale reads."""


_FIELDS = tuple(_field(name) for name, _, _ in _CONNECTION_OPTIONS)
assert set(_FIELDS) == set(Connection.__dataclass_fields__)
_GENERAL = frozenset((*_FIELDS, "context", "no_color", "force_color", "help"))


def _no_color(ctx: click.Context, parameter: click.Parameter, value: bool) -> bool:
    """Set the variable NO_COLOR, which the library rich and `output.py` follow (https://no-color.org)."""
    if value:
        os.environ["NO_COLOR"] = "1"
    return value


def _force_color(ctx: click.Context, parameter: click.Parameter, value: bool) -> None:
    if value:
        ctx.color = True


def complete_ids(path: str, *, prefixes: bool = True, **parameters: str) -> Callable[..., list[CompletionItem]]:
    """Make a callback with which the shell completes the IDs in the list at `path`. It gives up after a second.

    `prefixes` must be false unless every server accepts the parameter `prefix` on that list.
    """

    def complete(ctx: click.Context, parameter: click.Parameter, incomplete: str) -> list[CompletionItem]:
        try:
            client = SyncClient(_connection(ctx.params), timeout=1.0, patience=0)
            listed = client.get(path, prefix=incomplete if prefixes else "", **parameters)
        # Errors are dropped, because a message would end up in the middle of the user's command line.
        except ClientError, Failed:
            return []
        return [CompletionItem(item["ID"]) for item in listed if item["ID"].startswith(incomplete)]

    return complete


complete_volume = complete_ids("/v1/volumes", type="csi")


def output_options(function: Callable[..., Any]) -> Callable[..., Any]:
    """Add --output, --json and -t to a command, and pass it the `form` of output that they ask for."""

    @functools.wraps(function)
    def command(*args: Any, output: str | None, as_json: bool, template: str | None, **kwargs: Any) -> Any:
        return function(*args, form=read_form(output, as_json, template), **kwargs)

    for option in (
        click.option(
            "-t",
            "template",
            metavar="TEMPLATE",
            help="Print by a Go template, e.g. '{{.ID}}' (see `volstore volume --help-all`).",
        ),
        click.option("--json", "as_json", is_flag=True, help="Print the API's answer as JSON, as --output json."),
        click.option(
            "--output",
            type=click.Choice(FORMS),
            help="Print a table, one with more columns (wide), or the API's answer; jsonl is an item a line.",
        ),
    ):
        command = option(command)
    return command


def read_file(file: str, most: int = MAX_FILE_BYTES) -> tuple[str, str]:
    """Read a file of at most `most` bytes, where "-" means stdin. Returns its text, and its name for error messages.
    Raises Failed."""
    name = "stdin" if file == "-" else file
    try:
        if file == "-":
            data = sys.stdin.buffer.read(most + 1)
        else:
            with Path(file).open("rb") as opened:
                data = opened.read(most + 1)
        if len(data) > most:
            raise Failed(f"Failed to read {name}: it is larger than {most} bytes")
        return decode(data), name
    except OSError as error:
        raise Failed(f"Failed to read {name}: {error.strerror}") from None
    except Unreadable as error:
        raise Failed(f"Failed to read {name}: {error}") from None


def read_parsed[T](file: str, parse: Callable[[str, str], T], most: int = MAX_FILE_BYTES) -> T:
    """Read a file as `read_file` does, and parse it with a parser from `text_files`. Raises Failed."""
    try:
        return parse(*read_file(file, most))
    except Unreadable as error:
        raise Failed(f"Error: {error}") from None


key_file_option = click.option(
    "--encryption-key-file",
    "key_file",
    metavar="FILE",
    type=click.Path(path_type=Path),
    help="The keys that encrypt its data. [none, or VOLSTORE_ENCRYPTION_KEYS]",
)
"""This option is for commands that work on a server's data directory."""


# The part below reads moments as people write them: `2h` ago, `14:05`, a time as `volume history` shows it, or an index
# of the log.


MOMENT = "AGE|TIME|INDEX"


def read_moment(text: str) -> str:
    """Convert a moment to the API's form, which is an index or a time with its zone. Raises Failed.

    An age counts back from now. A time without a zone is local, and a date alone means the start of that day. A time of
    day means its last occurrence, so at 10:00, `14:05` is yesterday's.
    """
    written = re.sub(r"(^|[ T])(\d:\d\d)", r"\g<1>0\2", text.strip())  # ISO 8601 wants two digits for the hour.
    if written.isdigit():
        return written

    now = datetime.now().astimezone()
    with suppress(ValueError):
        return (now - timedelta(seconds=parse_duration(written.removesuffix("ago").rstrip()))).isoformat()
    with suppress(ValueError, OverflowError):
        then = datetime.fromisoformat(written)
        return written if then.tzinfo else then.astimezone().isoformat()
    with suppress(ValueError):
        clock = time.fromisoformat(written)
        # The colon is required, because `fromisoformat` would also take T22 for 22:00.
        if ":" in written and clock.tzinfo is None:
            return _last_shown(clock.replace(microsecond=0), now).isoformat()
    raise Failed(
        f"Error: {text!r} is not a moment; write an age (2h, 1d, '10m ago'), a time (14:05), a date (2026-01-31), "
        "both ('2026-01-31 14:05', 2026-01-31T14:05:00Z), or an index"
    )


def _last_shown(clock: time, now: datetime) -> datetime:
    """Find the last moment at which the local clock showed this time, with the offset that it had then. On the day when
    summer time changes, an hour occurs twice or not at all."""
    shown = (
        datetime.combine(now.date() - timedelta(days=days), clock).replace(fold=fold).astimezone()
        for days in range(3)
        for fold in (0, 1)
    )
    return max(then for then in shown if then <= now and then.time() == clock)
