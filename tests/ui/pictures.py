"""Makes the manual's pictures of the console, `docs/images/*.png`, over three real nodes.

    python -m tests.ui.pictures

It takes pngquant, and looks best with the font Inter; on Debian: apt-get install pngquant fonts-inter
"""

from __future__ import annotations

import asyncio
import subprocess
import sys
import tempfile
from pathlib import Path
from typing import Literal

import aiohttp
from playwright.async_api import Browser, ViewportSize, async_playwright

from tests.core.lifecycle.driver import Driver
from tests.drill.browser import chromium
from tests.process.agents import agents, formed
from tests.ui.fleet import allocation_id, fill, volumes
from tests.ui.hosts import GIB, Host, send

FOLDER = Path(__file__).parents[2] / "docs" / "images"
SIZE: ViewportSize = {"width": 1320, "height": 900}
"""CSS pixels: from 1281 on a table has all its columns."""
PATIENCE = 300_000
"""Milliseconds."""


def _databases(url: str) -> None:
    """Volumes of a class that are mounted and measured; the first also has a standby and a snapshot."""
    first, second = (
        Host(url, 100, "db-1.fra1.example.net", "nvme", Driver()),
        Host(url, 101, "db-2.fra2.example.net", "nvme"),
    )
    send(url, "class/fast", {"PluginID": "nvme", "SnapshotSchedule": {"Every": "6h", "Keep": "168h"}})
    for number, (id, size, share) in enumerate(
        (("orders-db", 200, 0.63), ("ledger-db", 500, 0.81), ("wiki-db", 50, 0.2))
    ):
        first.create(id, "fast", size * GIB)
        first.queue_for(id)
        first.mount(id, 200 + number)
        first.measure(id, share)
    second.queue_for("orders-db")
    send(
        url, "volumes/snapshot?detach=true", {"Snapshots": [{"SourceVolumeID": "orders-db", "Name": "before-upgrade"}]}
    )
    first.answer()


async def _happen(session: aiohttp.ClientSession, url: str) -> None:
    """Some of what happens in a day, so that the latest changes aren't all of one kind."""
    held, free, *_ = [one for number, one in enumerate(volumes(10)) if number in (1, 3)]
    at = f"{url}/v1/volume/csi"
    where = f"namespace={held['Namespace']}"
    release = {"AllocationID": allocation_id(1), "Mode": "release"}
    for method, address, body in (
        ("PUT", f"{at}/{held['ID']}/claim?{where}", release),
        ("DELETE", f"{at}/{held['ID']}?{where}", None),
        ("PUT", f"{url}/v1/volumes", {"Volumes": [{**free, "ID": "orders-postgres-primary-401"}]}),
    ):
        async with session.request(method, address, json=body) as response:
            assert response.status == 200, await response.text()
    async with session.get(f"{url}/v1/operator/snapshot") as backup:
        assert backup.status == 200
        await backup.read()


async def _take(browser: Browser, address: str, name: str, heading: str, theme: Literal["light", "dark"]) -> None:
    """Once the page has this heading: on a busy machine the overview first complains of slow disks."""
    page = await browser.new_page(viewport=SIZE, color_scheme=theme)
    page.set_default_timeout(PATIENCE)
    await page.goto(address)
    await page.get_by_role("heading", name=heading, exact=True).wait_for()
    await page.locator("tbody tr, .timeline li").last.wait_for()
    await page.locator(".strip").wait_for()
    await page.screenshot(path=FOLDER / f"{name}.png", animations="disabled")
    await page.close()


async def take(program: str) -> None:
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 3, "--min-heartbeat-ttl", "24h") as nodes:
        for node in nodes:
            node.start()
        async with aiohttp.ClientSession() as session:
            await formed(session, nodes)
            await fill(session, nodes[0].url)
            await asyncio.to_thread(_databases, nodes[0].url)
            await _happen(session, nodes[0].url)
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=program)
            console = f"{nodes[0].url}/ui/#"
            await _take(browser, f"{console}/volumes/default/orders-db", "volume", "Usage", "light")
            await _take(browser, f"{console}/", "overview", "One thing needs attention", "light")
            await _take(browser, f"{console}/volumes", "volumes", "Volumes", "dark")
            await browser.close()


def main() -> None:
    program = chromium()
    if program is None:
        sys.exit("no Chromium here; on Debian: apt-get install chromium")
    asyncio.run(take(program))
    pictures = sorted(FOLDER.glob("*.png"))
    subprocess.run(
        ["pngquant", "--force", "--strip", "--speed=1", "--nofs", "--ext=.png", "128", *pictures], check=True
    )


if __name__ == "__main__":
    main()
