"""The Chromium that is installed, which Playwright drives for the tests of the console and of the drill report."""

import shutil
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from functools import cache

import pytest
from playwright.sync_api import Browser, sync_playwright

_PROGRAMS = ("chromium-headless-shell", "chromium", "chromium-browser", "google-chrome")
"""The first is the same engine without the windows and profiles around it."""
_UNUSED = (
    # Each window would render the popups of its address bar: a second of processor time.
    "WebUIOmniboxPopup",
    "WebUIOmniboxAimPopup",
    "SpareRendererForSitePerProcess",
    # This list replaces Playwright's, which has these.
    "AimEnabled",
    "AvoidUnnecessaryBeforeUnloadCheckSync",
    "DestroyProfileOnBrowserClose",
    "HttpsFirstBalancedModeAutoEnable",
    "HttpsUpgrades",
    "LensOverlay",
    "MediaRouter",
    "NetworkTimeServiceQuerying",
    "OptimizationHints",
    "PaintHolding",
    "PreconnectToSearch",
)
LEAN = (
    "--disable-gpu",
    "--disable-software-rasterizer",  # the stand-in for a GPU, which only WebGL needs
    f"--disable-features={','.join(_UNUSED)}",
    # Fewer processes send fewer messages.
    "--in-process-gpu",
    "--enable-features=NetworkServiceInProcess2,CDPScreenshotNewSurface",  # Playwright's list has the second
    # Pages live for seconds: frequent collections and the best compiler cost more than they save.
    "--js-flags=--single-threaded --no-turbofan --no-flush-bytecode --min-semi-space-size=16 "
    "--max-semi-space-size=16 --initial-old-space-size=256",
)
"""Flags against work that no page needs."""
_QUIET = ("background-networking", "component-update", "sync", "quic")
"""Flags against background activity of the browser."""


@cache
def chromium() -> str | None:
    """The browser's program; None where there is none that runs (Ubuntu has one that only names its successor)."""
    for program in filter(None, map(shutil.which, _PROGRAMS)):
        asked = subprocess.run([program, "--version"], capture_output=True, text=True, check=False)
        if asked.returncode == 0 and asked.stdout.startswith(("Chromium ", "Google Chrome ")):
            return program
    return None


@contextmanager
def launched(*flags: str) -> Iterator[Browser]:
    """A running browser, for fixtures. Playwright has its own loop, so no other may run in this thread meanwhile."""
    program = chromium()
    if program is None:
        pytest.skip("there is no Chromium; on Debian: apt-get install chromium (.ci/run does so as root)")
    with sync_playwright() as playwright:
        quiet = [f"--disable-{what}" for what in _QUIET]
        browser = playwright.chromium.launch(executable_path=program, args=[*LEAN, "--no-first-run", *quiet, *flags])
        yield browser
        browser.close()
