"""`volstore operator promote`: makes the site of one server the cluster, by a switch or by a takeover."""

import time
from dataclasses import replace
from datetime import datetime
from typing import Any

import click

from volstore.cli.operator.cluster_status import is_alone
from volstore.client import HttpError, SyncClient, Unreachable
from volstore.client.connection import servers_of, to_member
from volstore.common.quorum import may_fail
from volstore.terminal.arguments import SingleDash, connected
from volstore.terminal.output import Failed, ago, echo, failing, table
from volstore.terminal.questions import confirm, yes_option

_PATH = "/v1/operator/raft"
_SWITCH_SECONDS, _AGAIN_AFTER = 60.0, 0.5
_WAY_BACK = "To bring this site back, run `volstore setup server --learner` on each of its servers, and repeat this. "
_LIMIT = (
    "If the lost servers still run and are only cut off, they go on serving their own clients until they reach this "
    "site again. Their writes since now are lost then. Storage that checks the numbers of named claims turns their "
    "writers away."
)


def at_first_address(client: SyncClient) -> SyncClient:
    """Return a client that asks only the first server of the address, which on a server's host is that server."""
    return SyncClient(replace(client.connection, address=servers_of(client.connection)[0]), patience=0)


@click.command(
    cls=SingleDash,
    short_help="Make this server's site the cluster, by a switch or a takeover.",
    examples=["volstore operator promote", "volstore operator promote --address https://10.2.0.1:4646"],
)
@click.option(
    "--override",
    is_flag=True,
    help="Take over although another cluster has stopped this server. That cluster is retired, and its writes are "
    "lost.",
)
@yes_option
@connected
def promote(client: SyncClient, override: bool, yes: bool) -> None:
    """Make the site of this host's server the cluster. Elsewhere, name a server of that site with --address.

    While the cluster has a leader, this is a switch. The servers of this site get the votes, and the other voters
    become learners. A switch loses nothing.

    Without a majority, this is a takeover. All servers that still answer become the voters of a new cluster, which
    retires the other servers. A takeover can lose the last writes. Clients keep their addresses, authority and tokens.

    The command shows what it will do, and asks. If it is interrupted, repeat it. See docs/guides/sites.md.
    """
    here = at_first_address(client)
    with failing("planning"):
        plan = here.get(f"{_PATH}/promotion")
    if override and not plan["Overrides"]:
        raise Failed("Error: no other cluster has stopped this server, so there is nothing to override: leave that out")
    if plan["Kind"] == "switch":
        _switch(here, plan, yes=yes)
    else:
        _take_over(here, plan, override=override, yes=yes)


def _names(names: list[str]) -> str:
    return ", ".join(names) or "none"


def _tolerance(voters: list[str]) -> str:
    if spare := may_fail(len(voters)):
        return f"The cluster can then survive the loss of {spare} of its {len(voters)} voters."
    return "The cluster then can't survive the loss of a voter, until you add servers."


def _switch(here: SyncClient, plan: dict[str, Any], *, yes: bool) -> None:
    voters = [server["Name"] for server in plan["Voters"]]
    if not plan["NewVoters"] and not plan["Leaving"]:
        echo(f"The site {plan['Site']} is the cluster already, with the voters {_names(voters)}")
        return
    echo(f"The cluster has a leader, so this is a switch to the site {plan['Site']}, which loses nothing.")
    echo(f"Voters afterwards: {_names(voters)}. New learners: {_names(plan['Leaving'])}. {_tolerance(voters)}")
    confirm(f"Switch to {plan['Site']}?", yes=yes)
    end = time.monotonic() + _SWITCH_SECONDS
    with failing("switching"):
        while True:
            try:
                here.put(f"{_PATH}/switch", {"Voters": voters})
                break
            except (HttpError, Unreachable) as error:  # A switch goes on where it has stopped, so it can be repeated.
                if (isinstance(error, HttpError) and error.status != 503) or time.monotonic() > end:
                    raise
            time.sleep(_AGAIN_AFTER)
    echo(f"The site {plan['Site']} is the cluster now")


def _take_over(here: SyncClient, plan: dict[str, Any], *, override: bool, yes: bool) -> None:
    voters, other = [server["Name"] for server in plan["Voters"]], plan["Overrides"]
    if other and not override:
        did = "has also taken over" if other["is_rival"] else "has taken over from this site"
        raise Failed(
            f"Error: the cluster of {_names(other['servers'])} {did}. {'' if other['is_rival'] else _WAY_BACK}"
            "To keep this site's registry instead, and lose all that the other cluster has written, add --override"
        )
    echo("The cluster has no leader, so this is a takeover. These servers answer, and become the voters:")
    table(
        ["Server", "Site", "Last log entry"], [[one["Name"], one["Site"], one["LastIndex"]] for one in plan["Voters"]]
    )
    retired = {*plan["Leaving"], *(other["servers"] if other else ())} - {*voters}
    echo(f"\nThese servers are retired: {_names(sorted(retired))}.")
    echo(_tolerance(voters))
    if last := plan["LastChange"]:
        when = f"{datetime.fromtimestamp(last // 10**9):%Y-%m-%d %H:%M:%S}, {ago(last, time.time())}"
        echo(f"The last change that this server has is from {when}. Later writes may be lost.")
    echo(_LIMIT)
    resume = "resume" if is_alone(here) else "failover resume --after-restore"
    confirm("Take over?", yes=yes)
    latest = to_member(here.connection, servers_of(here.connection)[0], plan["Voters"][0]["HTTPAddress"])
    body = {"ClusterID": plan["ClusterID"], "Overrides": other["cluster_id"] if other else "", "Voters": voters}
    with failing("taking over"):
        SyncClient(latest, patience=0).put(f"{_PATH}/takeover", body)
    echo(f"\n{_names(voters)} {'are' if voters[1:] else 'is'} the cluster now.")
    echo(
        "Schedulers and programs get no new claims yet, because the last claims may be lost. `volstore status` names "
        f"the further steps, of which the last is `volstore operator {resume}`."
    )
