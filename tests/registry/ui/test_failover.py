"""Servers that die under the open page: it is seen, and the page goes on with those that are left."""

from collections.abc import Iterator
from contextlib import contextmanager

import aiohttp
import pytest
from playwright.sync_api import Browser, Page, Route, expect

from tests.process.agents import Agent, formed, until
from tests.registry.ui.conftest import run

pytestmark = pytest.mark.timeout(400)


@contextmanager
def killed(*gone: Agent) -> Iterator[None]:
    """They are dead inside, and ready again after it: other tests look at them too."""
    for node in gone:
        node.kill()
    try:
        yield
    finally:
        back(*gone)


def back(*gone: Agent) -> None:
    """Start them again, and wait until each is ready."""
    for node in gone:
        node.start()

    async def follow(session: aiohttp.ClientSession) -> None:
        async def ready() -> bool:
            try:
                for node in gone:
                    async with session.get(f"{node.url}/v1/agent/health/ready") as response:
                        if response.status != 200:
                            return False
            except aiohttp.ClientError:
                return False
            return True

        await until(ready, 120, what="their return")

    run(follow)


def at(browser: Browser, nodes: list[Agent], node: Agent) -> Page:
    run(lambda session: formed(session, nodes))  # A member answers the pages of those that it has met since its start.
    page = browser.new_context(base_url=f"{node.url}/ui/").new_page()
    page.goto("#/volumes")
    expect(page.locator("tbody tr")).to_have_count(30)
    return page


def test_the_death_of_a_leader_is_seen(browser: Browser, nodes: list[Agent]) -> None:
    leading = run(lambda session: formed(session, nodes))
    page = at(browser, nodes, next(node for node in nodes if node is not leading))
    gone = page.locator(".strip li.bad")
    expect(gone).to_have_count(0)
    with killed(leading):
        expect(gone).to_contain_text(leading.name)
        expect(page.locator(".strip")).to_contain_text("leads")
        page.get_by_role("searchbox").fill("kafka")
        expect(page.locator("tbody tr").first).to_contain_text("kafka")
    expect(gone).to_have_count(0)
    page.context.close()


def test_a_state_that_is_known_is_shown_while_nobody_leads(browser: Browser, nodes: list[Agent]) -> None:
    page = at(browser, nodes, nodes[0])
    with killed(*nodes[1:]):
        expect(page.locator(".banner")).to_contain_text("knows of no leader")
        expect(page.locator(".banner a")).to_have_count(0)  # Both others are dead.
        page.goto("#/volumes/default/orders-postgres-primary-000")
        expect(page.locator(".claims")).to_contain_text("writes")
    page.context.close()


def test_the_page_leaves_its_server_while_that_knows_no_leader(browser: Browser, nodes: list[Agent]) -> None:
    page = at(browser, nodes, nodes[0])
    alone = page.request.get(f"{nodes[0].url}/v1/operator/node").json() | {"leader": ""}
    page.route(f"{nodes[0].url}/v1/operator/node*", lambda route: route.fulfill(json=alone))
    page.route(f"{nodes[0].url}/v1/status/leader", lambda route: route.fulfill(status=503))
    expect(page.locator(".banner")).to_contain_text("s1 knows of no leader")
    expect(page.locator(".banner")).to_contain_text("It goes on with s")
    page.unroute_all()  # The page goes back to its own server, and the notice ends.
    expect(page.locator(".banner")).to_have_count(0)
    page.context.close()


def test_the_page_goes_on_when_the_server_that_it_came_from_is_gone(browser: Browser, nodes: list[Agent]) -> None:
    page = at(browser, nodes, nodes[0])
    with killed(nodes[0]):
        expect(page.locator(".banner")).to_contain_text("It goes on with s")
        page.get_by_role("searchbox").fill("uploads")
        expect(page.locator("tbody tr").first).to_contain_text("uploads")
        with killed(*nodes[1:]):
            expect(page.locator(".banner")).to_contain_text("No server has answered for")
            expect(page.locator(".strip")).to_contain_text("unknown")
            expect(page.locator("tbody tr").first).to_contain_text("uploads")
    expect(page.get_by_text("No server has answered")).to_have_count(0)
    page.context.close()


def test_events_go_on_when_the_server_that_the_page_came_from_is_gone(browser: Browser, nodes: list[Agent]) -> None:
    page = at(browser, nodes, nodes[0])
    page.goto("#/events")
    expect(page.get_by_role("heading", level=1)).to_contain_text("Events")
    with killed(nodes[0]):

        async def register(session: aiohttp.ClientSession) -> None:
            async with session.put(f"{nodes[1].url}/v1/namespace", json={"Name": "afterwards"}) as response:
                assert response.status == 200, await response.text()

        run(register)
        expect(page.locator(".events")).to_contain_text("afterwards")
    page.context.close()


def test_events_come_once_the_server_that_has_their_script_is_back(browser: Browser, nodes: list[Agent]) -> None:
    page = browser.new_context(base_url=f"{nodes[0].url}/ui/").new_page()
    broken = []

    def once(route: Route) -> None:
        broken.append(route.request.url)
        route.abort() if len(broken) == 1 else route.continue_()

    page.context.route("**/stream.js", once)
    page.goto("#/events")
    expect(page.locator(".events li").first).to_be_visible()
    assert len(broken) == 2
    page.context.close()


def test_a_page_that_waits_for_a_silent_server_asks_another(page: Page, nodes: list[Agent]) -> None:
    page.route(f"{nodes[0].url}/v1/**", lambda route: None)
    page.goto("#/volumes")
    expect(page.locator("tbody tr")).to_have_count(30)


def test_a_page_behind_a_tunnel_goes_on_after_the_network_was_cut(page: Page, nodes: list[Agent]) -> None:
    tunnel = nodes[0].url.replace("127.0.0.1", "localhost")
    for url in tunnel, *(node.url for node in nodes):
        page.route(f"{url}/v1/**", lambda route: route.abort())
    page.goto(f"{tunnel}/ui/#/volumes")
    expect(page.locator(".banner")).to_contain_text("No server has answered")
    page.unroute(f"{tunnel}/v1/**")
    expect(page.locator("tbody tr")).to_have_count(30)
    expect(page.locator(".banner")).to_have_count(0)


def test_the_strip_says_that_its_own_server_is_silent_before_the_page_gives_it_up(page: Page) -> None:
    page.add_init_script("AbortSignal.timeout = () => new AbortController().signal")
    page.goto("#/nowhere")
    own = page.locator(".strip li").first
    expect(own).to_be_visible()
    page.route("**/v1/operator/node", lambda route: None)
    expect(own).to_have_text("s1silent")
    page.unroute("**/v1/operator/node")  # This lets the held request go.
    expect(own).not_to_contain_text("silent")
