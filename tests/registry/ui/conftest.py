"""The console in the Chromium that is installed, over three real nodes with a company's volumes.

All tests here are synchronous: Playwright has a loop of its own, beside which no other may run in this thread.
"""

import asyncio
from collections.abc import Callable, Coroutine, Iterator
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import aiohttp
import pytest
from playwright.sync_api import Browser, ConsoleMessage, Page, expect

from tests.chromium import launched
from tests.process.agents import Agent, agents, formed
from tests.registry.ui.fleet import fill
from tests.registry.ui.tabs import Tabs

STRANGER = "evil.example"
"""The name of somebody else's site, which leads to this machine."""

PATIENCE = 30_000
"""Milliseconds to wait for something on a page: other tests may run beside these."""
expect.set_options(timeout=PATIENCE)


def pytest_itemcollected(item: pytest.Item) -> None:
    """All in one process, so that browser and nodes start once."""
    item.add_marker(pytest.mark.xdist_group("console"))


def run[T](work: Callable[[aiohttp.ClientSession], Coroutine[Any, Any, T]]) -> T:
    """Run a coroutine with a session in a thread. Returns its result."""

    async def whole() -> T:
        async with aiohttp.ClientSession() as session:
            return await work(session)

    with ThreadPoolExecutor(1) as thread:
        return thread.submit(asyncio.run, whole()).result()


def put(page: Page, path: str, body: Any) -> None:
    """Write to the page's node, past the page."""
    answer = page.request.put(f"/v1/{path}", data=body)
    assert answer.ok, answer.text()


@pytest.fixture(scope="package")
def browser() -> Iterator[Browser]:
    # One renderer for each profile: see `Tabs`.
    # No profile's option reaches a shared worker, so the browser itself must accept the clusters' own authorities.
    flags = "--renderer-process-limit=1", "--ignore-certificate-errors"
    with launched(*flags, f"--host-resolver-rules=MAP {STRANGER} 127.0.0.1") as started:
        yield started


@pytest.fixture(scope="package")
def nodes(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[list[Agent]]:
    """`browser` comes first, so that no node starts where there is none."""
    # Nobody sends heartbeats for the fleet's nodes.
    with agents(tmp_path_factory.mktemp("console"), 3, "--min-heartbeat-ttl", "24h") as made:
        for node in made:
            node.start()

        async def ready(session: aiohttp.ClientSession) -> None:
            await formed(session, made)
            await fill(session, made[0].url)

        run(ready)
        yield made


def _complains(message: ConsoleMessage) -> bool:
    """An answer that is no 200 is news to the browser, not to the page."""
    return message.type == "error" and not message.text.startswith("Failed to load resource")


@pytest.fixture(scope="package")
def tabs(browser: Browser, nodes: list[Agent]) -> Tabs:
    return Tabs(browser, nodes[0].url, {"width": 1440, "height": 900})


def watched(tabs: Tabs) -> Iterator[Page]:
    """For fixtures: a new page, not yet anywhere. Any error in it fails the test."""
    complaints = list[str]()
    with tabs.new() as opened:
        opened.on("pageerror", lambda error: complaints.append(str(error)))
        opened.on("console", lambda message: complaints.append(message.text) if _complains(message) else None)
        yield opened
    assert complaints == []


@pytest.fixture
def page(tabs: Tabs) -> Iterator[Page]:
    yield from watched(tabs)
