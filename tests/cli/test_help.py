"""Every command's help: whole summaries, and examples that the command line takes."""

import shlex
from collections.abc import Iterator
from pathlib import Path

import click
import pytest

from tests.cli.conftest import Cli
from volstore.cli import volstore
from volstore.terminal import contexts
from volstore.terminal.command_names import FIRST_SCREENS, INSTEAD, SECOND_NAMES


def commands(group: click.Group, context: click.Context) -> Iterator[tuple[str, click.Command, click.Context]]:
    """The commands that do something, by their words."""
    for name in group.list_commands(context):
        command = group.get_command(context, name)
        assert command is not None
        own = click.Context(command, parent=context, info_name=name)
        if isinstance(command, click.Group):
            yield from commands(command, own)
        else:
            yield own.command_path.partition(" ")[2], command, own


ALL = {
    words: (command, context)
    for words, command, context in commands(
        volstore, click.Context(volstore, info_name="volstore", **volstore.context_settings)
    )
}


def test_every_command_has_an_example() -> None:
    assert [words for words, (command, _) in ALL.items() if not command.examples] == []


@pytest.mark.parametrize("words", sorted(ALL))
def test_examples_are_taken_as_they_stand(words: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    command, context = ALL[words]
    monkeypatch.chdir(tmp_path)
    (tmp_path / "nodes.json").touch()
    names = [name for name, (other, _) in ALL.items() if other is command]
    for line in command.examples:
        own = line.split(" | ")[-1].partition(" > ")[0].removeprefix("source <(").removesuffix(")")
        (name,) = [name for name in names if f"{own} ".startswith(f"volstore {name} ")]
        arguments = shlex.split(own)[1 + len(name.split()) :]
        with command.make_context(words, arguments, parent=context.parent):
            pass


def test_every_status_and_list_can_be_watched_and_every_list_filtered_and_sorted() -> None:
    missing = {}
    for words, (command, _) in ALL.items():
        verb = words.rpartition(" ")[2]
        of_one = words == "status" or any(parameter.required for parameter in command.params)
        wanted = set()
        if verb in ("list", "list-peers", "members", "mounts", "nodes", "volumes") or (verb == "status" and not of_one):
            wanted = {"--watch", "--output", "--filter", "--sort"}
        elif verb in ("health", "history", "info", "show", "status"):
            wanted = {"--watch", "--output"}
        if lacking := wanted - {name for parameter in command.params for name in parameter.opts}:
            missing[words] = lacking
    assert missing == {}


async def test_lists_of_commands_cut_no_sentence(cli: Cli) -> None:
    for group in ([], ["node"], ["operator"], ["journal"], ["acl", "policy"]):
        assert "..." not in (await cli(*group, "--help-all")).stdout.partition("Options:")[2]


async def test_help_ends_with_an_example(cli: Cli) -> None:
    shown = (await cli("volume", "deregister", "-h")).stdout
    assert shown.endswith("Examples:\n  volstore volume deregister db1\n")


@pytest.mark.parametrize("group", FIRST_SCREENS)
async def test_the_help_of_a_large_group_is_one_screen_that_begins_with_an_example(
    group: str, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setenv("COLUMNS", "80")
    lines = (await cli(*group.split(), "--help")).stdout.splitlines()
    assert len(lines) < 40  # The prompt needs a line too.
    assert max(map(len, lines)) <= 80
    assert lines[4] == "Example:"
    for line in FIRST_SCREENS[group].example:
        if line.startswith("volstore "):
            name = max((name for name in ALL if f"{line} ".startswith(f"volstore {name} ")), key=len)
            command, context = ALL[name]
            command.make_context(name, line.split()[1 + len(name.split()) :], parent=context.parent).close()


async def test_the_first_screens_show_the_registrys_everyday_commands(cli: Cli) -> None:
    for group, names in (([], ("namespace", "plugin", "events")), (["volume"], ("register", "deregister", "apply"))):
        shown = (await cli(*group, "--help")).stdout
        assert [name for name in names if f"\n  {name}  " not in shown] == []
    assert "register, deregister" in (await cli("--help")).stdout


async def test_the_whole_help_and_the_completions_have_every_command_but_the_second_names(cli: Cli) -> None:
    groups = {tuple(context.parent.command_path.split()[1:]) for _, context in ALL.values() if context.parent}
    whole = {group: (await cli(*group, "--help-all")).stdout for group in groups}
    for _, context in ALL.values():
        while group := context.parent:
            is_taught = context.command_path.partition(" ")[2] not in SECOND_NAMES
            assert (f"\n  {context.info_name}  " in whole[tuple(group.command_path.split()[1:])]) is is_taught
            assert (
                context.info_name.split()[0] in [item.value for item in group.command.shell_complete(group, "")]
            ) is is_taught
            context = group


@pytest.mark.parametrize(("words", "taught"), SECOND_NAMES.items())
async def test_the_help_of_a_second_name_leads_to_the_first(words: str, taught: str, cli: Cli) -> None:
    shown = " ".join((await cli(*words.split(), "--help")).stdout.split())
    assert shown.startswith(f"Usage: volstore {words} ")
    assert f"The usual command for this job is `volstore {taught}`." in shown
    assert (await cli(*taught.split(), "--help")).stdout.startswith(f"Usage: volstore {taught} ")


def test_no_help_of_a_taught_command_names_a_second_name() -> None:
    for words, (command, context) in ALL.items():
        if not any(f"{words} ".startswith(f"{second} ") for second in SECOND_NAMES):
            shown = " ".join(command.get_help(context).split())
            assert [second for second in SECOND_NAMES if f"volstore {second}" in shown] == [], words


@pytest.mark.parametrize(
    ("typed", "meant"),
    [
        ("volume rm", "volume delete"),
        ("volume remove", "volume delete"),
        ("volume inspect", "volume status"),
        ("volume snapshot rm", "volume snapshot delete"),
        ("node rm", "node remove"),
        ("node ls", "node status"),
        ("info", "status"),
        ("operator backup inspect", "operator backup inspect"),
    ],
)
async def test_the_habits_of_docker_lead_to_the_command(typed: str, meant: str, cli: Cli) -> None:
    assert (await cli(*typed.split(), "--help")).stdout.startswith(f"Usage: volstore {meant} [OPTIONS]")


@pytest.mark.parametrize(
    ("typed", "nearest"),
    [
        ("volume craete", "volume create"),
        ("volume lsit", "volume status"),
        ("volume mvoe", "volume move"),
        ("volumes", "volume"),
        ("health", "operator health"),
        ("helth", "operator health"),
        ("aply", "apply"),
        ("umount", "unmount"),
        ("volume show", "volume status"),
        ("acl token status", "acl token info"),
        ("snapshot", "volume snapshot"),
        ("fence", "node fence"),
        ("register", "volume register"),
        ("volume xyz", ""),
    ],
)
async def test_a_mistyped_command_is_told_the_nearest_one(typed: str, nearest: str, cli: Cli) -> None:
    *group, word = typed.split()
    hint = f" Did you mean `volstore {nearest}`?" if nearest else ""
    refused = await cli(*group, word)
    see = " ".join(("volstore", *group, "--help"))
    assert (refused.code, refused.stderr) == (2, f"Error: No such command '{word}'.{hint} (see {see})\n")


@pytest.mark.parametrize("group", ["backup", "snapshot"])
async def test_a_guessed_restore_is_told_both_ways_to_get_data_back(group: str, cli: Cli) -> None:
    refused = await cli("volume", group, "restore", "db1")
    assert refused.code == 2
    assert "volstore volume revert VOLUME" in refused.stderr
    assert f"volstore volume create NEW --from-{group}" in refused.stderr


@pytest.mark.parametrize("option", ["--namespace", "-namespace"])
@pytest.mark.parametrize("value", ["-ci", "-json", "--tls-skip-verify", "--help=false"])
async def test_the_value_of_an_option_is_never_taken_for_an_option(option: str, value: str, cli: Cli) -> None:
    assert (await cli("context", "set", "x", option, value, "-address=http://127.0.0.1:1")).code == 0
    assert contexts.load().find("x")["namespace"] == value


def test_an_option_of_one_letter_takes_its_value_after_an_equals_sign_as_in_nomad() -> None:
    command, context = ALL["volume status"]
    assert command.make_context("status", ["-t={{.ID}}"], parent=context.parent).params["template"] == "{{.ID}}"


async def test_a_command_that_only_nomad_has_is_answered_with_what_to_do_instead(cli: Cli) -> None:
    for words, instead in INSTEAD.items():
        refused = await cli(*words.split(), "x")
        assert (refused.code, refused.stderr.startswith("Error: No such command '")) == (2, True)
        assert refused.stderr.endswith(f"': {instead}\n")


async def test_the_version_is_told_by_a_flag_too(cli: Cli) -> None:
    told = [(await cli(flag)).stdout for flag in ("version", "--version", "-version", "-v")]
    assert told[0].startswith("volstore v")
    assert set(told) == {told[0]}


@pytest.mark.parametrize(
    ("words", "shown", "nomads"),
    [
        ("operator api", "--dry-run", "--dryrun"),
        ("server members", "--verbose", "--detailed"),
        ("ui", "--show", "--show-url"),
    ],
)
def test_help_shows_one_name_of_an_option_and_nomads_name_works_too(words: str, shown: str, nomads: str) -> None:
    command, context = ALL[words]
    assert [shown, nomads] in [parameter.opts for parameter in command.params]
    assert {shown, nomads} & set(command.get_help(context).split()) == {shown}


async def test_long_lists_of_commands_are_grouped_whole(cli: Cli) -> None:
    for group in ("volume", "node", "operator"):
        assert "\nCommands:" not in (await cli(group, "--help-all")).stdout


@pytest.mark.parametrize(
    ("typed", "hint"),
    [
        ("ps", "volstore service list"),
        ("ls", "volstore volume ls"),
        ("rm", "volstore volume rm"),
        ("logs", "volstore service logs"),
        ("stop", "volstore service stop"),
        ("restart", "volstore service start"),
    ],
)
async def test_a_verb_of_docker_at_the_top_is_told_our_command(typed, hint, cli):
    refused = await cli(typed, "db")
    assert (refused.code, hint in refused.stderr) == (2, True), refused
