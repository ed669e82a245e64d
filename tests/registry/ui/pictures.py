"""Makes the manual's pictures of the console, `docs/images/*.png`, with three real servers.

    python -m tests.registry.ui.pictures
    python -m tests.registry.ui.pictures volstore-drills/leader-kill-…/report.html

The second form makes the README's picture of a drill instead, from the report that `make drill` has written.

Both take pngquant, and look best with the font Inter; on Debian: apt-get install pngquant fonts-inter
"""

import asyncio
import subprocess
import sys
import tempfile
import time
from pathlib import Path
from typing import Literal

import aiohttp
from playwright.async_api import Browser, ViewportSize, async_playwright

from tests.chromium import chromium
from tests.process.agents import agents, formed
from tests.registry.ui.company import build

FOLDER = Path(__file__).parents[3] / "docs" / "images"
SIZE: ViewportSize = {"width": 1440, "height": 900}
PATIENCE = 300_000
"""Milliseconds."""
SERVERS = 3
ATTEMPTS = 10


async def _take(browser: Browser, address: str, name: str, heading: str, theme: Literal["light", "dark"]) -> None:
    """Take the picture once the page has this heading, and shows all servers as healthy.

    On a busy machine the console reports slow disks or a silent server for a moment, even while the picture is being
    taken. So the state is checked again afterwards.
    """
    page = await browser.new_page(viewport=SIZE, color_scheme=theme)
    page.set_default_timeout(PATIENCE)
    await page.goto(address)
    await page.locator("tbody tr, .timeline li").last.wait_for()
    wanted = (page.get_by_role("heading", name=heading, exact=True), page.locator(".strip li.ok").nth(SERVERS - 1))
    for _ in range(ATTEMPTS):
        for part in wanted:
            await part.wait_for()
        await page.screenshot(path=FOLDER / f"{name}.png", animations="disabled")
        if all([await part.is_visible() for part in wanted]):
            return await page.close()
    sys.exit(f"the servers didn't stay healthy for {name}.png; try again when the machine is idle")


async def take(program: str) -> None:
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), SERVERS, "--min-heartbeat-ttl", "24h") as nodes:
        for node in nodes:
            node.start()
        async with aiohttp.ClientSession() as session:
            await formed(session, nodes)
            await asyncio.to_thread(build, nodes[0].url)
            async with session.get(f"{nodes[0].url}/v1/operator/snapshot") as backup:
                assert backup.status == 200
                await backup.read()
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=program)
            console = f"{nodes[0].url}/ui/#"
            await _take(browser, f"{console}/volumes/default/orders-db", "volume", "Usage", "light")
            await _take(browser, f"{console}/", "overview", "2 things need attention", "light")
            await _take(browser, f"{console}/volumes", "volumes", "Volumes", "light")
            await browser.close()


async def take_drill(program: str, report: Path) -> None:
    """Take the report's verdict and its timeline, without the parts between them."""
    async with async_playwright() as playwright:
        browser = await playwright.chromium.launch(executable_path=program)
        page = await browser.new_page(viewport={"width": 1100, "height": 100}, color_scheme="light")
        await page.goto(report.as_uri())
        others = page.locator("header > :not(h1), section:not(:has(> h2:text-is('Timeline'))), h2, nav, footer")
        await others.evaluate_all("parts => parts.forEach(part => part.remove())")
        await page.screenshot(path=FOLDER / "drill.png", full_page=True)
        await browser.close()


def main() -> None:
    program = chromium()
    if program is None:
        sys.exit("no Chromium here; on Debian: apt-get install chromium")
    began = time.time()
    asyncio.run(take_drill(program, Path(sys.argv[1]).resolve()) if sys.argv[1:] else take(program))
    pictures = [path for path in FOLDER.glob("*.png") if path.stat().st_mtime >= began]
    subprocess.run(
        ["pngquant", "--force", "--strip", "--speed=1", "--nofs", "--ext=.png", "128", *pictures], check=True
    )


if __name__ == "__main__":
    main()
