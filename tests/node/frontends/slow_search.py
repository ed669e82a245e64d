"""A node agent on a host with many processes, where the search for a volume's users takes long before each unmount."""

import asyncio
import sys

import structlog

from volstore.node.__main__ import main
from volstore.node.host.host import Host

SECONDS = 1.5
_search = Host.other_mount


async def _search_slowly(*arguments, **options):
    found = await _search(*arguments, **options)
    structlog.get_logger().info("search_began")
    await asyncio.sleep(SECONDS)
    return found


if __name__ == "__main__":
    Host.other_mount = _search_slowly
    sys.exit(main())
