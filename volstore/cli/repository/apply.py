"""`volstore apply` makes the registry match files, and `volstore volume apply` does the same for volumes alone."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from http import HTTPStatus
from pathlib import Path
from typing import Any

import click

from volstore.cli.repository import saved, showing
from volstore.cli.repository.files import Repository, files_in, read_objects
from volstore.cli.repository.planning import Entry, Plan, Request, changes_of, disagreement, name_in
from volstore.cli.repository.pruning import EVERY, scope_of
from volstore.client import ClientError, HttpError, SyncClient, segment
from volstore.protocol import plans
from volstore.terminal.arguments import SingleDash, connected
from volstore.terminal.output import Failed, complain, echo, failing, print_json
from volstore.terminal.questions import confirm, yes_option
lazy from volstore.cli.repository.older_servers import InBatches
lazy from volstore.cli.volumes.operations import wait_for

_DIFFERS = 2
"""With --dry-run, the command exits with this code if something would or might change."""
OF_OLDER_SERVERS = (HTTPStatus.NOT_FOUND, HTTPStatus.METHOD_NOT_ALLOWED)

kind_option = click.option(
    "--kind",
    "kinds",
    multiple=True,
    type=click.Choice(plans.KINDS),
    metavar="KIND",
    help=f"Limit the scope to this kind; may be repeated. The kinds are {', '.join(plans.KINDS)}.",
)


@dataclass(frozen=True, slots=True)
class _Options:
    paths: tuple[str, ...]
    dry_run: bool
    out: Path | None
    prune: bool
    filter_: str | None
    as_json: bool
    yes: bool


def _with_options(command: Callable[..., None]) -> Callable[..., None]:
    for decorate in (
        connected,
        yes_option,
        click.option("--json", "as_json", is_flag=True, help="Print the plan, and what was done, as JSON."),
        click.option("--filter", "filter_", metavar="EXPRESSION", help="Limit the scope to matching volumes."),
        click.option("--prune", is_flag=True, help="The folders are the whole truth: remove all else in the scope."),
        click.option(
            "--out", metavar="FILE", type=click.Path(path_type=Path), help="As --dry-run, and save the plan in FILE."
        ),
        click.option("--dry-run", is_flag=True, help="Only plan; exit 2 for changes, and 1 for any error."),
        click.argument("paths", metavar="FILE|DIR…", nargs=-1, required=True, type=click.Path(allow_dash=True)),
    ):
        command = decorate(command)
    return command


@click.command(
    "apply",
    cls=SingleDash,
    short_help="Make the registry match a folder of files.",
    examples=[
        "volstore apply --prune --namespace='*' --out plan.json registry/",
        "volstore apply plan.json",
        "volstore apply --prune --kind=policy --kind=role access/",
    ],
)
@kind_option
@_with_options
def apply(client: SyncClient, kinds: tuple[str, ...], **options: Any) -> None:
    """Apply the files of namespaces, plugins, classes, policies, roles, auth methods, binding rules and volumes, or a
    plan that --out has saved. Folders are searched for .hcl and .json files.

    The server makes one plan for all files. If it refuses any change, or if somebody else changes something that the
    plan depends on, nothing is changed, and the exit code is 1.

    What a file leaves out stays as it is. But with --prune the files are the whole truth for their scope, apart from
    secrets, and nothing outside the scope is changed. --prune takes only folders. Its scope is the whole registry with
    --namespace='*', and otherwise the volumes of --namespace and --filter. --kind chooses the kinds instead.
    """
    _run(client, _Options(**options), kinds, "")


@click.command(
    "apply",
    cls=SingleDash,
    short_help="Make volumes match their files.",
    examples=[
        "volstore volume apply db1.hcl",
        "volstore volume apply --dry-run --prune --namespace='*' volumes/",
        "volstore volume apply --prune --namespace=prod --filter 'Meta.owner == \"shop\"' shop/",
    ],
)
@_with_options
def apply_volumes(client: SyncClient, **options: Any) -> None:
    """Do what `volstore apply` does, for volume files alone. No object of another kind is changed or pruned.

    A block such as context, meta or mount_options replaces the volume's whole block, and an empty block removes it.
    What a file leaves out stays as it is, unless --prune makes the files the whole truth.

    --prune takes only folders, and needs --namespace on the command line ('*': all namespaces).
    """
    _run(client, _Options(**options), (plans.VOLUME,), plans.VOLUME)


def typed_namespace(client: SyncClient) -> str:
    context = click.get_current_context()
    is_typed = context.get_parameter_source("namespace") is click.core.ParameterSource.COMMANDLINE
    return client.connection.namespace if is_typed and context.params["namespace"] else ""


def _run(client: SyncClient, options: _Options, kinds: Sequence[str], kind_of_files: str) -> None:
    only_plans = options.dry_run or options.out is not None
    if len(options.paths) == 1 and (earlier := saved.load(options.paths[0])):
        is_scoped = (
            options.prune or options.filter_ is not None or typed_namespace(client) or (kinds and not kind_of_files)
        )
        if is_scoped or options.out:
            raise Failed(
                "Error: a saved plan has its scope, so it takes no --prune, --filter, --namespace, --kind or --out"
            )
        if kind_of_files and earlier.request.scope.get("kinds") != kind_of_files:
            raise Failed("Error: this plan isn't limited to volumes: apply it with volstore apply")
        repository = Repository(earlier.request.objects)
        request, plan = _planned(client, earlier.request, to_apply=not only_plans, may_be_older=False)
        if difference := disagreement(earlier.changes, plan):
            raise Failed(f"Nothing was changed: {difference}; make a new plan")
    else:
        earlier = None
        repository, request, plan = _plan_of_files(client, options, kinds, kind_of_files, to_apply=not only_plans)
    entries, counts = plan["Entries"], showing.counted(plan["Entries"], repository)
    if not options.as_json:
        showing.show(entries)
    showing.complain_of(entries, plan["Unchecked"], repository)

    if not (only_plans or counts[showing.REFUSED]):
        if (removed := counts[plans.DEREGISTER] + counts[plans.DELETE] + counts[plans.REPLACE]) and earlier is None:
            confirm(f"Remove or replace {removed} object(s)?", yes=options.yes)
        _carry_out(client, request, plan, repository, as_json=options.as_json)
        return
    if options.as_json:
        print_json(showing.document(entries, plan["Unchecked"], [], repository))
    else:
        echo(showing.to_do(counts))
    if options.out and isinstance(request, Request) and not counts[showing.REFUSED]:
        saved.save(options.out, repository, request.scope, plan)
    raise click.exceptions.Exit(1 if counts[showing.REFUSED] else _DIFFERS if changes_of(plan) else 0)


def _plan_of_files(
    client: SyncClient, options: _Options, kinds: Sequence[str], kind_of_files: str, *, to_apply: bool
) -> tuple[Repository, Request | InBatches, Plan]:
    if options.filter_ is not None and not options.prune:
        raise Failed("Error: --filter limits the scope of --prune, so it needs --prune")
    namespace = typed_namespace(client) or EVERY * bool(kinds and plans.VOLUME not in kinds)
    scope = scope_of(options.paths, namespace, options.filter_) if options.prune else None
    is_narrow = scope is not None and (scope.namespace != EVERY or bool(scope.filter))
    kinds = kinds or ([plans.VOLUME] if is_narrow else plans.KINDS)
    found = files_in(options.paths, may_be_empty=lambda folder: scope is not None and scope.may_be_empty(folder))
    repository = read_objects(found.files, client.connection.namespace, kind_of_files)
    parameters = {"kinds": ",".join(kinds), "namespace": EVERY, "filter": "", "prune": ""}
    if scope is not None:
        parameters |= {"namespace": scope.namespace, "filter": scope.filter, "prune": "true"}
        is_named = any(name.partition("/")[0] == scope.namespace for _, name in repository.objects)
        if scope.namespace != EVERY and not is_named:
            with failing("planning"):
                client.get(f"/v1/namespace/{segment(scope.namespace)}")  # A misspelt namespace would look empty.
    may_be_older = bool(kind_of_files) and not options.out
    request, plan = _planned(
        client, Request(repository.objects, parameters), to_apply=to_apply, may_be_older=may_be_older
    )
    surplus = [name_in(entry) for entry in plan["Entries"] if entry["Action"] in (plans.DEREGISTER, plans.DELETE)]
    surplus += [(plans.VOLUME, entry["From"]) for entry in plan["Entries"] if entry["Action"] == plans.MOVE]
    if scope is not None and (surplus := [name for name in surplus if name not in repository.objects]):
        scope.refuse_slips(surplus, repository.objects, found)
    return repository, request, plan


def _planned(
    client: SyncClient, request: Request, *, to_apply: bool, may_be_older: bool
) -> tuple[Request | InBatches, Plan]:
    with failing("planning"):
        try:
            fitted = request.fitted(client)
            return fitted, fitted.plan(client, to_apply=to_apply)
        except HttpError as error:
            if error.status == HTTPStatus.REQUEST_ENTITY_TOO_LARGE:
                raise Failed(
                    f"Error planning: {error}; apply some of the changed folders first, without --prune"
                ) from None
            if error.status not in OF_OLDER_SERVERS:
                raise
        if not may_be_older:
            raise Failed("Error: until all servers have release 0.9, only volume apply works, and it saves no plan")
        older = InBatches(request)
        return older, older.plan(client, to_apply=to_apply)


def _carry_out(
    client: SyncClient, request: Request | InBatches, plan: Plan, repository: Repository, *, as_json: bool
) -> None:
    """Apply the plan, wait for the disks that grow, and print the results. Raises Failed if something has failed."""
    done: list[Entry] = []
    expansions: list[str] = []
    failure = ""
    try:
        for entries, operations in request.apply(client, plan):
            done += entries
            expansions += operations
    except ClientError as error:
        failure = f"Error applying the plan: {error}; run the command again"
    except Failed as error:
        failure = error.message
    for id in expansions:
        try:
            with failing("waiting for a disk to grow"):
                wait_for(client, id)
        except Failed as error:
            complain(error.message)
            failure = failure or "Error: a disk hasn't grown; the plan's other changes are stored"
    if as_json:
        print_json(showing.document(plan["Entries"], plan["Unchecked"], done, repository))
    else:
        counts = showing.counted(done, Repository())
        counts[plans.NONE] = showing.counted(plan["Entries"], repository)[plans.NONE]
        if summary := showing.as_done(counts, len(changes_of(plan)) - len(done)):
            echo(summary)
    if failure:
        raise Failed(failure)
