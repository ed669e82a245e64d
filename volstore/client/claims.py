"""Holds a volume under a program's own name while a block runs. `Client.claim_as` has the documentation."""

from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import asynccontextmanager
from typing import Any

from volstore.client.errors import ClientError, HttpError, Unreachable
from volstore.client.keys import new_key
from volstore.client.rows import NamedClaim, Volume
from volstore.protocol.refusals import NEEDS_UPGRADE, TAKEN

type Send = Callable[[Mapping[str, Any], str], Awaitable[Any]]
"""Sends a body to the volume's route for claims, under an Idempotency-Key, and returns the answer's JSON."""


def release_of(holder: str, number: int) -> dict[str, Any]:
    return {"Holder": holder, "Number": number, "Mode": "release"}


@asynccontextmanager
async def holding(
    send: Send, does_once: Callable[[], bool], volume_id: str, wanted: Mapping[str, Any]
) -> AsyncIterator[NamedClaim]:
    """Make the claim that `wanted` describes, and release it afterwards. `does_once` says whether the servers get the
    Idempotency-Keys."""
    holder, key, release_key = wanted["Holder"], new_key(), new_key()
    left = f"{volume_id} may still be claimed by {holder}"

    async def clean_up(number: int | None, error: BaseException) -> None:
        """Release the claim after an error. If the claim got no answer, it is repeated under its key first. That tells
        its number, and a copy that still waits at a server has no effect afterwards."""
        if number is None and not does_once():
            error.add_note(left)
            return
        try:
            await send(release_of(holder, number or (await send(wanted, key))["Number"]), release_key)
        except ClientError as failure:
            if not (isinstance(failure, HttpError) and failure.status in (404, 409)):
                error.add_note(f"{left}: {failure}")

    try:
        made = await send(wanted, key)
    except BaseException as error:
        if _may_have_worked(error):
            await clean_up(None, error)
        raise
    number = made["Number"]
    try:
        claim = NamedClaim(holder, number, Volume.read(made))
        if not (claim.volume.write_claims or claim.volume.read_claims):
            raise HttpError(409, f"the claim {holder}/{number} on {volume_id} was taken away at once", TAKEN)
        yield claim
    except BaseException as error:
        await clean_up(number, error)
        raise
    try:
        await send(release_of(holder, number), release_key)
    except ClientError as error:
        if not (isinstance(error, HttpError) and error.status == 404):
            error.add_note(left)
        raise
    except BaseException as error:  # The release was cancelled.
        await clean_up(number, error)
        raise


def _may_have_worked(error: BaseException) -> bool:
    if isinstance(error, HttpError):
        return error.status >= 500 and error.reason != NEEDS_UPGRADE
    return error.sent if isinstance(error, Unreachable) else True
