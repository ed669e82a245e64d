"""The page meets servers other than the one that has served it: a member of the last release, and no member at all."""

import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from playwright.sync_api import expect

from tests.process.agents import agents, formed
from tests.process.builds import PEERS, release
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.ui.conftest import run
from tests.registry.ui.helpers import press, submit
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.outages import MANAGEMENT, says

pytestmark = pytest.mark.timeout(400)


class _Front(BaseHTTPRequestHandler):
    """Like a proxy whose own sign-in has expired: it redirects every request to its login site, which allows all."""

    def do_OPTIONS(self):
        self._answer(200)

    def do_GET(self):
        if self.path.startswith("/login"):
            self.server.seen.append(self.headers["X-Nomad-Token"])
            self._answer(200)
        else:
            self._answer(302)
            self.server.redirected.release()

    def _answer(self, status):
        self.send_response(status)
        self.send_header("Location", "/login")
        self.send_header("Access-Control-Allow-Origin", "*")
        self.send_header("Access-Control-Allow-Headers", "*")
        self.end_headers()


def test_the_token_follows_no_redirect(page):
    with ThreadingHTTPServer(("127.0.0.1", 0), _Front) as front:
        front.seen, front.redirected = [], threading.Semaphore(0)
        threading.Thread(target=front.serve_forever).start()
        try:
            page.goto("#/volumes")
            expect(page.locator("tbody")).to_be_visible()
            page.evaluate(
                """async ([token, host]) => {
                  const api = await import(new URL('api.js', document.querySelector('script[type=module]').src))
                  api.useToken(token)
                  api.moveTo(host)
                  await api.attempt(api.get('volumes'))
                }""",
                [MANAGEMENT, f"127.0.0.1:{front.server_port}"],
            )
            assert front.redirected.acquire(timeout=60)
            assert front.seen == []
        finally:
            front.shutdown()


def test_the_page_of_a_proxy_is_no_list_of_members(page):
    page.route("**/ui/members", lambda route: route.fulfill(content_type="text/html", body="<a href=login.example >"))
    page.goto("#/volumes")
    listed = page.evaluate("""async () => {
      const api = await import(new URL('api.js', document.querySelector('script[type=module]').src))
      return api.fromServer('members', new AbortController().signal)
    }""")
    assert listed == ""


@pytest.mark.parametrize("commit", PEERS)
def test_the_console_works_during_an_upgrade_also_through_a_server_of_the_last_release(browser, tmp_path, commit):
    with agents(tmp_path, 3, "--min-heartbeat-ttl", "24h") as servers, browser.new_context() as context:
        new, *old = servers
        for server in old:
            server.tree = release(commit)
        for server in servers:
            server.start()
        run(lambda session: formed(session, servers))
        host = Host(new.url, 1, "db-1", "nvme", Driver())
        send(new.url, "class/safe", {"PluginID": "nvme", "DefaultSize": GIB, "KeepDeleted": "24h"})
        for id in "first", "second":
            host.create(id, "safe")
        page = context.new_page()
        dialog = page.get_by_role("dialog")

        def delete(id):
            page.goto(f"{new.url}/ui/#/volumes?search={id}")
            page.get_by_role("row", name=id).get_by_role("checkbox").check()
            press(page, "Delete")
            submit(page, {"Type delete": "delete 1 volume"})

        delete("first")
        expect(dialog).to_contain_text("1 of 1 done")
        press(dialog, "Close")
        new.kill()
        says(page, "It goes on with s")
        delete("second")
        expect(dialog).to_contain_text("1 of 1 done")
        assert send(old[0].url, "volumes?type=csi", method="GET") == []
