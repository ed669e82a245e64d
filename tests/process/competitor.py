"""A program that competes for the volume `lock`, in the manual's two forms. It appends its claim's number to a file."""

import asyncio
import contextlib
import itertools
import os
import signal
import sys
import time
import warnings
from pathlib import Path

from volstore.client import Client, HttpError, SyncClient

FORM, HOLDER, STORE = sys.argv[1:]


def write(claim):
    with Path(STORE).open("a") as store:
        store.write(f"{claim.number} {HOLDER}\n")


def blocking():
    signal.signal(signal.SIGTERM, lambda *_: sys.exit())
    warnings.simplefilter("ignore", DeprecationWarning)  # of a fork beside threads
    with SyncClient() as client:
        while True:
            with contextlib.suppress(HttpError), client.claim_as("lock", HOLDER, wait=True) as claim:
                if not (child := os.fork()):
                    sys.exit()
                os.waitpid(child, 0)
                for _ in range(5):
                    if not claim.lost:
                        write(claim)
                        time.sleep(0.02)


async def main():
    asyncio.get_running_loop().add_signal_handler(signal.SIGTERM, asyncio.current_task().cancel)
    async with Client() as client:
        for limit in itertools.cycle((None, 0.05, 0.15, 0.3)):
            with contextlib.suppress(HttpError, TimeoutError):
                async with asyncio.timeout(limit), client.claim_as("lock", HOLDER, wait=True) as claim:
                    for _ in range(5):
                        write(claim)
                        await asyncio.sleep(0.02)


if FORM == "blocking":
    blocking()
else:
    with contextlib.suppress(asyncio.CancelledError):
        asyncio.run(main())
