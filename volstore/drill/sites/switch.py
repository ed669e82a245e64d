"""The step of a game day that switches a cluster with learners to their site, and back. It never takes over."""

import asyncio
import time
from typing import Any

import msgspec

from volstore.client import ClientError
from volstore.drill.exchange import Exchange
from volstore.drill.record import Check
from volstore.drill.run import finish
from volstore.drill.sites.application import Application
from volstore.drill.targets.target import Target, TargetError

LONGEST_WAIT = 3.0
"""A switch may let a write wait for so many seconds. Leadership moves once, across the link between the sites."""
STAYS = 2.0
"""The cluster serves from the other site for so many seconds."""
_WITHIN = 60.0


async def members(exchange: Exchange, target: Target) -> list[dict[str, Any]]:
    """Return the members as the first server sees them. Raises TargetError."""
    answer = await exchange.ask("GET", target.nodes[0].url, "/v1/operator/node", within=_WITHIN)
    if answer.status != 200:
        raise TargetError(f"{target.nodes[0].name} doesn't name the members: {answer.text}")
    return [peer["server"] for peer in answer.json()["peers"]]


def other_site(found: list[dict[str, Any]]) -> list[str]:
    """Name the servers of the first site that has a learner. Without learners, there are none."""
    site = next((member["site"] for member in found if member.get("learner")), None)
    return [] if site is None else [member["name"] for member in found if member["site"] == site]


async def there_and_back(exchange: Exchange, target: Target) -> list[Check]:
    """Raises TargetError if a switch fails. The votes go home in any case."""
    found = await members(exchange, target)
    home, away = [member["name"] for member in found if member["voter"]], other_site(found)
    application, began = Application(target, exchange), time.monotonic()
    try:
        await application.start()
        try:
            await _switch(exchange, target, away)
            await asyncio.sleep(STAYS)
            await application.has_written()
        finally:
            await finish(_switch(exchange, target, home))
        await application.has_written()
        await application.stop()
        lost = await application.missing()
    except ClientError as error:
        raise TargetError(f"the volumes can't be listed: {error}") from None
    finally:
        await application.stop()
        await application.client.close()
    wait, errors = application.longest_wait(began, time.monotonic()), application.errors
    return [
        Check("The votes moved", True, f"to {' and '.join(away)}, and back to {' and '.join(home)}"),
        Check("The application's outage", wait <= LONGEST_WAIT, f"{wait:.1f} s; the objective is {LONGEST_WAIT:g} s"),
        Check("No request failed", not errors, f"{len(errors)} failed", errors[:10]),
        Check(
            "No write was lost", not lost, f"{len(lost)} of {len(application.writes)} acknowledged writes are missing"
        ),
    ]


async def _switch(exchange: Exchange, target: Target, voters: list[str]) -> None:
    """Move the votes, and see that they have moved. A switch goes on where it has stopped, so it can be repeated."""
    body, end = msgspec.json.encode({"Voters": voters}), time.monotonic() + _WITHIN
    while True:
        answer = await exchange.ask("PUT", target.nodes[0].url, "/v1/operator/raft/switch", body=body, within=_WITHIN)
        if answer.status == 200 and {one["name"] for one in await members(exchange, target) if one["voter"]} == {
            *voters
        }:
            return
        if answer.status not in (200, 503, None) or time.monotonic() > end:
            raise TargetError(
                f"the switch to {' and '.join(voters)} failed: {answer.text}. `volstore server members` shows who "
                "votes, and `volstore operator promote` moves the votes"
            )
        await asyncio.sleep(0.2)
