"""New tabs in a browser that has seen the console before.

A profile for each test would start a renderer, fetch all modules, and compile them and Playwright's own scripts again.
Tests that need a first visit make a profile of their own, or route requests, which turns the cache off.
"""

import time
from collections.abc import Iterator
from contextlib import contextmanager

from playwright.sync_api import Browser, Page, ViewportSize

_WORKER_LIMIT = 60.0


class Tabs:
    """A profile for the console at `url`. A tab leaves nothing in it but cached files."""

    def __init__(self, browser: Browser, url: str, size: ViewportSize) -> None:
        self._url = url
        self.context = browser.new_context(base_url=f"{url}/ui/", viewport=size)
        self._keeper = self.context.new_page()  # The renderer would end with its last tab.
        self._tools = self.context.new_cdp_session(self._keeper)
        self._id = self._tools.send("Target.getTargetInfo")["targetInfo"]["browserContextId"]

    @contextmanager
    def new(self) -> Iterator[Page]:
        """A tab, not yet anywhere. Tabs that were opened beside it are closed with it."""
        try:
            yield self.context.new_page()
        finally:
            for page in self.context.pages:
                if page is not self._keeper:
                    page.close()
            self._tools.send("Storage.clearDataForOrigin", {"origin": self._url, "storageTypes": "local_storage"})
            self.context.clear_cookies()
            limit = time.monotonic() + _WORKER_LIMIT
            while self._has_worker():
                assert time.monotonic() < limit, "the next tab would get the events that this one's worker has kept"
                time.sleep(0.01)

    def _has_worker(self) -> bool:
        targets = self._tools.send("Target.getTargets")["targetInfos"]
        return any(one["type"] == "shared_worker" and one["browserContextId"] == self._id for one in targets)
