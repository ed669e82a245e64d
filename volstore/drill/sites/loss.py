"""The drill `site-loss`: the voters' site loses its power, the learners take over, the first site returns, and the
cluster goes home. It runs only on a throw-away cluster."""

import asyncio
import time
from collections.abc import Callable, Sequence
from pathlib import Path
from typing import NamedTuple

from volstore.client import ClientError
from volstore.drill.exchange import Exchange
from volstore.drill.record import Check
from volstore.drill.run import finish, wait_until_healthy
from volstore.drill.sites.application import Application, Write
from volstore.drill.sites.switch import LONGEST_WAIT, members
from volstore.drill.targets.local import LocalTarget
from volstore.drill.targets.target import Fault, FaultKind, TargetError
from volstore.drill.volumes import NAMESPACE, volume_fields

FIRST, SECOND = ("s1", "s2", "s3"), ("s4", "s5")
DELAY = Fault(FaultKind.SLOW_LINK, SECOND, delay=0.025)
"""Each packet from and to a learner is late, so a round trip takes 50 ms."""
OUTAGE, LOST_SECONDS = 10.0, 1.0
"""The objectives in seconds: for the application's wait, and for the age of the oldest write that the takeover
loses."""
_LOAD_FOR, _WITHIN = 3.0, 60.0
_CUT, _CUT_FOR = Fault(FaultKind.PARTITION, FIRST), 0.2
_CLAIMED = "claimed"


class SiteLoss(NamedTuple):
    """`outage` is the application's longest wait in seconds, and `writes` counts the acknowledged writes."""

    outage: float
    lost_writes: int
    writes: int
    target: str
    checks: list[Check]


async def rehearse(folder: Path, tell: Callable[[str], None]) -> SiteLoss:
    """Raises TargetError if a step can't be carried out. The cluster is stopped in any case."""
    target = LocalTarget(len(FIRST), folder, learners=len(SECOND))
    try:
        tell("Starting three voters and two learners")
        await target.start()
        exchange = Exchange(target.access)
        application = Application(target, exchange)
        try:
            return await _play(target, exchange, application, tell)
        except ClientError as error:
            raise TargetError(str(error)) from None
        finally:
            await finish(_end(application, exchange))
    finally:
        await finish(_stop(target))


async def _end(application: Application, exchange: Exchange) -> None:
    try:
        await application.stop()
    finally:
        await application.client.close()
        await exchange.close()


async def _stop(target: LocalTarget) -> None:
    await target.heal_all()
    await target.stop()


async def _play(
    target: LocalTarget, exchange: Exchange, application: Application, tell: Callable[[str], None]
) -> SiteLoss:
    servers, operator, power = target.servers, target.operator, Fault(FaultKind.KILL, FIRST)
    if (no_delay := target.cannot(DELAY)) is None:
        await target.do(DELAY)
    tokens = {name: await _own_token(application, name) for name in FIRST}
    await application.start(single=target.nodes)
    await application.client.register(volume_fields(_CLAIMED, ""))
    numbers = [await _claim(application)]
    await asyncio.sleep(_LOAD_FOR)

    tell("The first site loses its power, and the second takes over")
    first_cluster = next(write.cluster for write in application.writes if write.cluster)
    if no_delay is None:  # A killed process still sends what it has written, which a site without power doesn't.
        await target.do(_CUT)
        await asyncio.sleep(_CUT_FOR)
    lost_at = time.monotonic()
    await target.do(power)
    if no_delay is None:
        await target.heal(_CUT)
    await operator.run(servers[SECOND[0]].node, "operator", "promote", "--yes")
    await application.has_written()
    await operator.run(servers[SECOND[0]].node, "operator", "failover", "resume", "--after-restore", "--yes")
    numbers.append(await _claim(application))

    tell("The first site returns")
    returned_at = time.monotonic()
    await target.heal(power)
    unretired = [name for name in FIRST if not await _retires(exchange, servers[name].node.url)]
    await asyncio.sleep(_LOAD_FOR)
    diff = ("operator", "diff", "takeover")
    listed = {
        word for name in FIRST for word in (await operator.run(servers[name].node, *diff, token=tokens[name])).split()
    }

    tell("Its servers become learners, and the votes go home")
    for name in FIRST:
        await servers[name].kill()
        servers[name].wipe()
        await target.join_as_learner(name, SECOND)
    if wrong := await wait_until_healthy(exchange, target.nodes, _WITHIN):
        raise TargetError(f"the first site did not come back: {wrong}")
    switched_at = time.monotonic()
    await operator.run(servers[FIRST[0]].node, "operator", "promote", "--yes")
    await application.has_written()
    await application.stop()

    lost, wrong = await application.missing(), await wait_until_healthy(exchange, target.nodes, _WITHIN)
    voters = sorted(member["name"] for member in await members(exchange, target) if member["voter"])
    outage, home = (
        application.longest_wait(lost_at, returned_at),
        application.longest_wait(switched_at, time.monotonic()),
    )
    late = [write for write in application.writes if write.cluster == first_cluster and write.began > returned_at]
    unlisted = [write.volume for write in lost if f"{NAMESPACE}/{write.volume}" not in listed]
    checks = [
        Check("The application's outage", outage <= OUTAGE, f"{outage:.1f} s; the objective is {OUTAGE:g} s"),
        _lost_writes(lost, len(application.writes), lost_at),
        Check(
            "Only one cluster served",
            not late and not unretired,
            f"after its return, the first site acknowledged {len(late)} writes, and {len(unretired)} of its servers "
            "did not retire",
        ),
        Check("The first site lists the lost writes", not unlisted, f"{len(unlisted)} are not listed", unlisted[:10]),
        Check(
            "The successor's claims have higher numbers", numbers[0] < numbers[1], " and then ".join(map(str, numbers))
        ),
        Check(
            "The cluster went home",
            voters == list(FIRST) and not wrong and home <= LONGEST_WAIT,
            wrong or f"{', '.join(voters)} vote, and a write waited {home:.1f} s; the objective is {LONGEST_WAIT:g} s",
        ),
    ]
    link = f"no delay, because {no_delay}" if no_delay else f"a round trip of {2000 * DELAY.delay:g} ms to the learners"
    return SiteLoss(outage, len(lost), len(application.writes), f"{target.describe()}; {link}", checks)


def _lost_writes(lost: Sequence[Write], writes: int, lost_at: float) -> Check:
    """A takeover may lose the writes of the last moment before the site's loss, and no others."""
    wrong = [
        write.volume for write in lost if write.began > lost_at + LOST_SECONDS or write.ended < lost_at - LOST_SECONDS
    ]
    detail = f"{len(lost)} of {writes}; {len(wrong)} of them aren't from the last {LOST_SECONDS:g} s before the loss"
    return Check("Lost writes", not wrong, detail, wrong[:10])


async def _own_token(application: Application, name: str) -> str:
    """Give a server the token that `volstore setup` gives it. Without a leader, it shows its registry only to that."""
    token = await application.client.request(
        "PUT", "/v1/acl/token", body={"Name": f"server {name}", "Type": "management"}
    )
    return str(token["SecretID"])


async def _claim(application: Application) -> int:
    async with application.client.claim_as(_CLAIMED, "drill", take_over=True) as claim:
        return claim.number


async def _retires(exchange: Exchange, url: str) -> bool:
    end = time.monotonic() + _WITHIN
    while time.monotonic() < end:
        answer = await exchange.ask("GET", url, "/v1/operator/node", within=2.0)
        if answer.status == 200 and answer.json()["stopped_by"]:
            return True
        await asyncio.sleep(0.1)
    return False
