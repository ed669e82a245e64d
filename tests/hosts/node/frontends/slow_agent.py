"""A node agent on a busy host. It is slow to learn of a release, to search for a volume's users before an unmount,
and to make a mount read-only."""

import asyncio
import sys

import structlog

from volstore.hosts.node.__main__ import main
from volstore.hosts.node.host.host import Host
from volstore.hosts.node.reconcile.reconciler import Reconciler

SECONDS = 1.5
_search, _make_read_only, _take_work = Host.other_mount, Host.make_read_only, Reconciler.take_work


async def _search_slowly(*arguments, **options):
    found = await _search(*arguments, **options)
    structlog.get_logger().info("search_began")
    await asyncio.sleep(SECONDS)
    return found


async def _make_read_only_slowly(*arguments):
    structlog.get_logger().info("remount_began")
    await asyncio.sleep(SECONDS)
    await _make_read_only(*arguments)


async def _take_work_slowly(reconciler, work, answered_at):
    if _has_release(work) and not (reconciler.work and _has_release(reconciler.work)):
        await asyncio.sleep(SECONDS)
    await _take_work(reconciler, work, answered_at)


def _has_release(work):
    return any(claim.released for attachment in work.attachments for claim in attachment.claims)


if __name__ == "__main__":
    Host.other_mount = _search_slowly
    Host.make_read_only = _make_read_only_slowly
    Reconciler.take_work = _take_work_slowly
    sys.exit(main())
