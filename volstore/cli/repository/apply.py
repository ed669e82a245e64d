"""`volstore volume apply` shows what volume files would change, and registers them.

Files of other kinds have their own commands, such as `namespace apply` and `node pool apply`.
"""

from collections import Counter, defaultdict
from collections.abc import Iterable, Iterator, Sequence
from typing import Any

import click

from volstore.cli.repository.files import files_in, read_volumes
from volstore.cli.repository.pruning import scope_of
from volstore.cli.volumes import bulk
from volstore.cli.volumes.definitions import Key
from volstore.cli.volumes.plans import Batch, Planned, plan, plan_removals
from volstore.client import ClientError, SyncClient
from volstore.common.text import printable
from volstore.formats.hcl.volume_file import FILE_NAMES
from volstore.protocol.plans import CREATE, DEREGISTER, NONE, UNKNOWN, UPDATE
from volstore.terminal.arguments import SingleDash, connected
from volstore.terminal.output import Failed, complain, echo, failing, print_json
from volstore.terminal.questions import confirm, yes_option
from volstore.terminal.screen import progress

_DIFFERS = 2
"""With --dry-run, the command exits with this code if something would change."""
_REFUSED = "refused"
_SIGNS = {CREATE: "+", UPDATE: "~", DEREGISTER: "-"}
_DONE = {CREATE: "created", UPDATE: "changed", UNKNOWN: "set again", DEREGISTER: "deregistered", NONE: "unchanged"}
_NAMED = 5
"""A message about many volumes names so many of them."""


@click.command(
    cls=SingleDash,
    short_help="Make volumes match their files.",
    examples=[
        "volstore volume apply db1.hcl",
        "volstore volume apply --dry-run --prune --namespace='*' volumes/",
        "volstore volume apply --prune --namespace=prod --filter 'Meta.owner == \"shop\"' shop/",
    ],
)
@click.argument("paths", metavar="FILE|DIR…", nargs=-1, required=True, type=click.Path(allow_dash=True))
@click.option("--dry-run", is_flag=True, help="Only plan; exit 2 for changes, and 1 if anything would be refused.")
@click.option("--prune", is_flag=True, help="Deregister the volumes of --namespace that are in none of the folders.")
@click.option("--filter", "filter_", metavar="EXPRESSION", help="Let --prune deregister only matching volumes.")
@click.option("--json", "as_json", is_flag=True, help="Print the plan, and what was done, as JSON.")
@yes_option
@connected
def apply(
    client: SyncClient,
    paths: tuple[str, ...],
    dry_run: bool,
    prune: bool,
    filter_: str | None,
    as_json: bool,
    yes: bool,
) -> None:
    """Register the volumes in files, and in the .hcl and .json files of folders, unless they are unchanged.

    First the server plans each volume. If it would refuse any, nothing is changed, and the exit code is 1. A volume
    that somebody else changes after the plan is left alone.

    A block such as context, meta or mount_options replaces the volume's whole block, and an empty block removes it.
    What a file leaves out stays as it is, except that --prune also removes the labels of a volume whose file has none.

    --prune takes only folders, and needs --namespace on the command line ('*': all namespaces).
    """
    if filter_ is not None and not prune:
        raise Failed("Error: --filter limits only what --prune deregisters, so it needs --prune")
    scope = scope_of(paths, _typed_namespace(client), filter_) if prune else None
    found = files_in(paths, may_be_empty=lambda folder: scope is not None and scope.may_be_empty(folder))
    given, origins = read_volumes(found.files, client.connection.namespace)
    with failing("planning"):
        surplus = scope.surplus(client, given, found) if scope else {}
        bodies = ({"Meta": {}} | body if scope and scope.has(key[0]) else body for key, body in given.items())
        batches, removals = plan(client, bodies), plan_removals(client, surplus)
    volumes = [*(planned for batch in batches for planned in batch), *removals]
    counts = Counter(_REFUSED if planned.error else planned.action for planned in volumes)
    if not as_json:
        _show(volumes)
    _warn(volumes, origins, of_registers=dry_run or bool(counts[_REFUSED]))
    _complain("Error", ((planned.key, planned.error) for planned in volumes if planned.error), origins)

    if not (dry_run or counts[_REFUSED]):
        if removals:
            confirm(f"Deregister {len(removals)} volume(s)?", yes=yes)
        _carry_out(client, batches, removals, origins, as_json=as_json)
        return
    if as_json:
        print_json(_document(volumes, origins, {}))
    else:
        refused = f", {counts[_REFUSED]} refused" if counts[_REFUSED] else ""
        changes = f"{counts[CREATE]} to create, {counts[UPDATE]} to change, {counts[DEREGISTER]} to deregister"
        echo(f"{changes}{refused}; nothing was changed")
    differs = any(counts[action] for action in _SIGNS)
    raise click.exceptions.Exit(1 if counts[_REFUSED] else _DIFFERS if differs else 0)


def _typed_namespace(client: SyncClient) -> str:
    context = click.get_current_context()
    is_typed = context.get_parameter_source("namespace") is click.core.ParameterSource.COMMANDLINE
    return client.connection.namespace if is_typed and context.params["namespace"] else ""


def _carry_out(
    client: SyncClient, batches: list[Batch], removals: list[Planned], origins: dict[Key, str], *, as_json: bool
) -> None:
    """Register and deregister, and print the results. Raises Failed if something failed."""
    volumes = [*(planned for batch in batches for planned in batch), *removals]
    outcomes: dict[Key, bulk.Outcome] = {}
    stopped = ""
    try:
        with progress("Applying volumes", sum(planned.action != NONE for planned in volumes)) as show:
            for outcome in _outcomes(client, batches, removals):
                outcomes[outcome.key] = outcome
                show(lambda: len(outcomes))
    except ClientError as error:
        stopped = f"Error applying volumes: {error}; run it again to go on"
    failed = [(outcome.key, outcome.refusal) for outcome in outcomes.values() if outcome.refusal]
    _complain("Error", failed, origins)
    if as_json:
        print_json(_document(volumes, origins, outcomes))
    else:
        done = Counter(outcome.action for outcome in outcomes.values() if not outcome.refusal)
        done[NONE] += sum(planned.action == NONE for planned in volumes)
        summary = [f"{done[action]} {word}" for action, word in _DONE.items() if done[action]]
        if left := len(volumes) - done.total() - len(failed):
            summary.append(f"{left} not tried")
        if summary:
            echo(", ".join(summary))
    if stopped or failed:
        raise Failed(stopped or f"{len(failed)} volume(s) couldn't be changed")


def _outcomes(client: SyncClient, batches: list[Batch], removals: list[Planned]) -> Iterator[bulk.Outcome]:
    """Nothing is deregistered after a register has failed, because its volume may be meant to replace another."""
    has_failed = False
    for outcome in bulk.register(client, batches):
        has_failed |= bool(outcome.refusal)
        yield outcome
    for planned in () if has_failed else removals:
        yield bulk.deregister(client, planned.key, planned.answer["ModifyIndex"])


def _show(volumes: Sequence[Planned]) -> None:
    for planned in volumes:
        if planned.action in _SIGNS and not planned.error:
            details = f": {', '.join(differences)}" if (differences := planned.differences) else ""
            echo(printable(f"{_SIGNS[planned.action]} {planned.name}{details}"))


def _warn(volumes: Sequence[Planned], origins: dict[Key, str], *, of_registers: bool) -> None:
    """Print the plan's warnings. `of_registers` includes those that the real registers would print."""
    warnings: list[tuple[Key, str]] = []
    for planned in volumes:
        texts = list(planned.answer["Warnings"]) if of_registers and planned.action != NONE else []
        for name in map(FILE_NAMES.__getitem__, planned.answer["Kept"]):
            texts.append(f"it keeps its {name}, which its file leaves out; to remove that, write {name} {{}}")
        warnings += [(planned.key, text) for text in texts if not planned.error]
    _complain("Warning", warnings, origins)


def _complain(kind: str, texts: Iterable[tuple[Key, str]], origins: dict[Key, str]) -> None:
    """Print each cause once. Texts have the same cause if they differ only in where they name their own volume."""
    by_cause: defaultdict[str, list[tuple[Key, str]]] = defaultdict(list)
    for key, text in texts:
        by_cause[text.replace(f": {key[1]}:", ":").replace(f"volume {key[1]} ", "volume ", 1)].append((key, text))
    for (key, text), *others in by_cause.values():
        names = ["/".join(other) for other, _ in others[:_NAMED]] + ["…"] * (len(others) > _NAMED)
        more = f" (and likewise {len(others)} more: {', '.join(names)})" if others else ""
        complain(f"{kind}: {'/'.join(key)}: {text}{f' [{origins[key]}]' if key in origins else ''}{more}")


def _document(volumes: Sequence[Planned], origins: dict[Key, str], outcomes: dict[Key, bulk.Outcome]) -> dict[str, Any]:
    """The output of --json. It lists all volumes that don't simply match their files."""
    rows = []
    for planned in volumes:
        outcome = outcomes.get(planned.key)
        done = {"Done": outcome is not None and not outcome.refusal, "File": origins.get(planned.key, "")}
        rows.append(planned.answer | done | {"Error": outcome.refusal if outcome else planned.error})
    counts = Counter(_REFUSED if row["Error"] else row["Action"] for row in rows)
    return {
        "Counts": {action: counts[action] for action in (*_DONE, _REFUSED)},
        "Volumes": [row for row in rows if row["Action"] != NONE or row["Error"] or row["Kept"]],
    }
