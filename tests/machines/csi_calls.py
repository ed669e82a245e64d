"""Calls a plugin's socket in a guest, past the servers, which would send all creates to one host.

    python -m tests.machines.csi_calls SOCKET < CALLS

CALLS is a JSON list of [name, request]. They are made at once, and repeated while the plugin answers ABORTED or isn't
there. The output is the list of their answers.
"""

import asyncio
import json
import sys

from volstore.hosts.csi.calls import CallFailed, Driver


async def call(driver, name, request):
    while True:
        try:
            return await driver.call(name, request, timeout_seconds=None)
        except CallFailed as error:
            if error.code not in ("ABORTED", "NOT_SENT"):
                return {"error": str(error)}
        await asyncio.sleep(1)


async def main(socket, calls):
    driver = Driver(socket)
    json.dump(await asyncio.gather(*(call(driver, name, request) for name, request in calls)), sys.stdout)
    driver.close()


if __name__ == "__main__":
    asyncio.run(main(sys.argv[1], json.load(sys.stdin)))
