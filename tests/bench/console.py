"""The console over a hundred thousand volumes, in the Chromium that is installed: how long people wait for it.

    python -m tests.bench.console [--volumes 100000]

Somebody opens the volumes, types external IDs letter by letter, and pages, sorts and narrows what is there.
`answer_ms` is from a key until its answer is on the screen; `paint_ms` from the address until anything is, with nothing
in the browser's cache. `longest_task_ms` is the longest time for which the page was blocked, 0 if nothing took 50 ms.
`page_mib` is the memory that only the page has, after all of it.

These are times of a quiet machine. On a busy one look at `answer_server_ms` and `answer_browser_ms`: the processor time
that each used for an answer. `idle_…_ms_per_s` is that of a second in which nobody touches the page.

Then leaders of three nodes die under open tabs. `strip_…_ms` is the longest time until the strip of a tab changed: for
a leader that was killed or fell silent, in tabs that came from a follower or from that leader. `looks_per_s` counts the
requests for the members' state of all tabs at one node.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import signal
import sys
import tempfile
import time
from functools import partial
from pathlib import Path
from statistics import median

import aiohttp
from playwright.async_api import Browser, CDPSession, Page, async_playwright

from tests.bench.processes import private_mib, processor_seconds
from tests.chromium import chromium
from tests.process.agents import Agent, agents, leader, ready, until
from tests.ui.fleet import fill

OPENED = 5
TYPED = ("3fa9", "0c71", "b52d", "e804", "97c6")
"""Each letter matches fewer external IDs, so each changes the page."""
IDLE_SECONDS = 20
DEATHS = 3
TABS = 3
COUNTED_SECONDS = 3
PATIENCE = 60_000
"""Milliseconds."""

_WATCH = """(() => {
  const seen = (window.seen = { longest: 0, answers: [] })
  new PerformanceObserver((tasks) => {
    for (const { duration } of tasks.getEntries()) seen.longest = Math.max(seen.longest, duration)
  }).observe({ type: 'longtask', buffered: true })
  const summary = () => document.querySelector('main .head p')?.textContent
  let typed = 0, before
  addEventListener('input', ({ timeStamp }) => ([typed, before] = [timeStamp, summary()]), true)
  new MutationObserver(() => {
    if (!typed || summary() === before) return
    const since = typed
    typed = 0
    requestAnimationFrame(() => setTimeout(() => seen.answers.push(performance.now() - since)))
  }).observe(document, { subtree: true, childList: true, characterData: true })
})()"""
"""Runs in the page before its own scripts do. After a frame was drawn, the next task comes."""

_STRIP = """() => {
  const text = () => document.querySelector('.strip').textContent, before = text()
  window.changed = new Promise((done) => new MutationObserver(() => text() !== before && done(Date.now()))
    .observe(document, { subtree: true, childList: true, characterData: true }))
}"""

Figures = dict[str, float]


async def measure(count: int, program: str) -> Figures:
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 1, "--min-heartbeat-ttl", "24h") as (node,):
        node.start()
        timeout = aiohttp.ClientTimeout(total=120)
        async with aiohttp.ClientSession(timeout=timeout) as session:
            await leader(session, [node])
            await fill(session, node.url, count)
        async with async_playwright() as playwright:
            browser = await playwright.chromium.launch(executable_path=program)
            try:
                return {"volumes": count, **await _looked_at(browser, node), **await _deaths(browser)}
            finally:
                await browser.close()


async def _looked_at(browser: Browser, node: Agent) -> Figures:
    address = f"{node.url}/ui/#/volumes"
    paints = []
    for _ in range(OPENED):
        page = await _opened(browser, address)
        paints.append(await page.evaluate("performance.getEntriesByName('first-contentful-paint')[0].startTime"))
        await page.context.close()
    page = await _opened(browser, address)
    devtools = await browser.new_browser_cdp_session()

    async def used() -> tuple[float, float]:
        """Processor milliseconds of server and browser so far."""
        assert node.process is not None
        programs = [node.process.pid], [pid for _, pid in await _processes(devtools)]
        server, shown = (processor_seconds(pids) * 1000 for pids in programs)
        return server, shown

    begun = await used()
    answers = await _typed(page)
    typed = await used()
    await _turned(page)
    pages = [pid for kind, pid in await _processes(devtools) if kind == "renderer"]
    figures = {
        "paint_ms": median(paints),
        "answer_ms": median(answers),
        "answer_worst_ms": max(answers),
        "longest_task_ms": await page.evaluate("seen.longest"),
        "page_mib": private_mib(pages),
    }
    left = await used()
    await asyncio.sleep(IDLE_SECONDS)
    idle = await used()
    for place, name in enumerate(("server", "browser")):
        figures[f"answer_{name}_ms"] = (typed[place] - begun[place]) / len(answers)
        figures[f"idle_{name}_ms_per_s"] = (idle[place] - left[place]) / IDLE_SECONDS
    return figures


async def _deaths(browser: Browser) -> Figures:
    """The worst figures of several deaths of each kind."""
    worst: Figures = {}
    with tempfile.TemporaryDirectory() as folder, agents(Path(folder), 3) as nodes:
        for node in nodes:
            node.start()
        async with aiohttp.ClientSession() as session:
            for how in ("killed", "silent") * DEATHS:
                for node in nodes:
                    await until(partial(ready, session, node))
                leading = await leader(session, nodes)
                figures = await _death(browser, leading, next(node for node in nodes if node is not leading), how)
                worst |= {name: max(value, worst.get(name, 0)) for name, value in figures.items()}
                leading.kill()
                leading.start()
    return worst


async def _death(browser: Browser, leading: Agent, follower: Agent, how: str) -> Figures:
    context = await browser.new_context()
    tabs = {role: [await context.new_page() for _ in range(TABS)] for role in ("follower", "leader")}
    for role, node in ("follower", follower), ("leader", leading):
        for tab in tabs[role]:
            await tab.goto(f"{node.url}/ui/#/volumes")
            await tab.get_by_text("3 of 3 servers").wait_for()
    asked: list[str] = []
    context.on("request", lambda request: asked.append(request.url))
    await asyncio.sleep(COUNTED_SECONDS)
    figures = {"looks_per_s": asked.count(f"{follower.url}/v1/operator/node") / COUNTED_SECONDS}
    for tab in context.pages:
        await tab.evaluate(_STRIP)
    died = time.time() * 1000
    leading.send(signal.SIGKILL if how == "killed" else signal.SIGSTOP)
    async with asyncio.timeout(PATIENCE / 1000):
        for role, some in tabs.items():
            figures[f"strip_{how}_at_{role}_ms"] = max([await tab.evaluate("changed") for tab in some]) - died
    await context.close()
    return figures


async def _turned(page: Page) -> None:
    """Turn the page, sort, and narrow."""
    await page.get_by_role("searchbox").fill("")
    for name in ("Next", "Changed", "Capacity", "In use"):
        before = await page.locator("tbody").inner_text()
        await page.get_by_role("link", name=name).first.click()
        await page.wait_for_function("before => document.querySelector('tbody').innerText !== before", arg=before)


async def _opened(browser: Browser, address: str) -> Page:
    """In a context of its own, which has nothing in its cache."""
    context = await browser.new_context(viewport={"width": 1440, "height": 900})
    context.set_default_timeout(PATIENCE)
    await context.add_init_script(_WATCH)
    page = await context.new_page()
    await page.goto(address)
    await page.locator("tbody tr").first.wait_for()
    return page


async def _typed(page: Page) -> list[float]:
    """Milliseconds from each key to its answer."""
    expected = 0
    for text in TYPED:
        await page.get_by_role("searchbox").fill("")
        expected += 1 if expected else 0
        await page.wait_for_function("count => seen.answers.length >= count", arg=expected)
        for letter in text:
            await page.keyboard.press(letter)
            expected += 1
            await page.wait_for_function("count => seen.answers.length >= count", arg=expected)
    answers: list[float] = await page.evaluate("seen.answers")
    return answers


async def _processes(devtools: CDPSession) -> list[tuple[str, int]]:
    """The browser's processes, with their kinds."""
    found = await devtools.send("SystemInfo.getProcessInfo")
    return [(one["type"], one["id"]) for one in found["processInfo"]]


def main() -> int:
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--volumes", type=int, default=100_000)
    given = parser.parse_args()
    program = chromium()
    if program is None:
        print("no Chromium here; on Debian, as root: apt-get install chromium", file=sys.stderr)
        return 2
    figures = asyncio.run(measure(given.volumes, program))
    print(json.dumps({name: round(value, 1) for name, value in figures.items()}, indent=2))
    return 0


if __name__ == "__main__":
    sys.exit(main())
