"""Every page answers its question, and everything is found by keyboard alone."""

import re

import aiohttp
import pytest
from playwright.sync_api import Page, expect

from tests.process.agents import Agent
from tests.registry.ui.conftest import put, run
from tests.registry.ui.fleet import BROKEN, allocation, allocation_id, node_id, volumes


@pytest.mark.parametrize(
    ("address", "heading", "text"),
    [
        ("plugins", "Plugins", "3 plugins, 1 of them can’t mount anything."),
        (f"plugins/{BROKEN}", BROKEN, "connection refused"),
        ("nodes", "Nodes", " nodes, none of them down."),
        (f"nodes/{node_id(0)}", "worker-01.fra1.example.net", "orders-postgres-primary-000"),
        ("allocations", "Allocations", "the newest first"),
        (f"allocations/{allocation_id(0)}", "orders-postgres-primary", "orders-postgres-primary-000"),
        ("namespaces", "Namespaces", "What the data team runs"),
        ("holders", "Who holds what", "shared by several"),
        ("access", "Access", "Access control is off"),
        ("nowhere", "There is no such page", "#/nowhere"),
        ("volumes/default/none", "none", "Volume not found"),
    ],
)
def test_a_page_answers_its_question(page: Page, address: str, heading: str, text: str) -> None:
    page.goto(f"#/{address}")
    expect(page.get_by_role("heading", name=heading, exact=True)).to_be_visible()
    expect(page.get_by_role("main")).to_contain_text(text)


def test_lists_are_searched_in_any_case_and_by_odd_texts(page: Page) -> None:
    page.goto("#/nodes")
    page.get_by_role("searchbox").fill("WORKER-1")
    expect(page.locator("tbody tr")).to_have_count(10)
    page.get_by_role("searchbox").fill('1.f"\\(`')
    expect(page.get_by_text("Nothing found")).to_be_visible()


def test_a_nodes_row_shows_its_volumes_and_which_plugins_are_unhealthy(page: Page) -> None:
    page.goto("#/nodes")
    expect(page.get_by_role("row", name="worker-11")).to_contain_text("Readybut no plugin is healthy")
    row = page.get_by_role("row", name="worker-01")
    expect(row).to_contain_text(f"2 of 3 plugins healthyunhealthy: {BROKEN}")
    link = row.get_by_role("link", name=re.compile(r"\d+ volumes"))
    count = int(link.inner_text().split()[0])
    link.click()
    expect(page.locator("tbody .id")).to_have_count(count)
    expect(page.locator("tbody tr").first).to_contain_text("GiBrequested")


def test_problems_come_first_and_lists_narrow_to_them(page: Page, nodes: list[Agent]) -> None:
    plugins = {"aws-ebs0": {"Healthy": True, "HealthDescription": "healthy"}}
    lost = {"SecretID": node_id(901), "Name": "lost.example.net", "Status": "down", "CSINodePlugins": plugins}
    job = {**allocation(901, volumes(1)[0]), "NodeID": node_id(901), "ClientStatus": "lost"}

    async def lose(session: aiohttp.ClientSession) -> None:
        for path, body in (f"node/{node_id(901)}", lost), ("allocations", {"Allocations": [job]}):
            async with session.put(f"{nodes[1].url}/v1/{path}", json=body) as response:
                assert response.status == 200, await response.text()

    run(lose)
    page.goto("#/plugins/aws-ebs0")
    expect(page.get_by_role("row", name="lost.example.net")).to_contain_text("its node is down")
    for place, state, name in ("nodes", "Down", "lost.example.net"), ("allocations", "Lost", job["JobID"]):
        page.goto(f"#/{place}")
        page.get_by_role("link", name=state, exact=True).click()
        expect(page.locator("tbody tr")).to_have_count(1)
        expect(page.locator("tbody tr")).to_contain_text(name)
        page.get_by_role("searchbox").fill("nothing")
        expect(page.get_by_text("Nothing found")).to_be_visible()
    for path in f"allocation/{job['ID']}", f"node/{node_id(901)}":  # Other tests expect that no node is down.
        answer = page.request.delete(f"/v1/{path}")
        assert answer.ok, answer.text()


def test_a_page_is_never_drawn_with_the_data_of_the_page_before(page: Page) -> None:
    """The address changes before its event comes. An answer or a click in between draws the frame again."""
    page.goto("#/plugins/aws-ebs0")
    expect(page.get_by_role("heading", name="aws-ebs0", exact=True)).to_be_visible()
    page.evaluate("() => { location.hash = '#/nodes'; document.querySelector('.burger').click() }")
    expect(page.get_by_role("heading", name="Nodes", exact=True)).to_be_visible()


def test_events_show_as_they_happen(page: Page, nodes: list[Agent]) -> None:
    page.goto("#/events")
    expect(page.locator(".events li").first).to_be_visible()
    made = {**volumes(1)[0], "ID": "seen-at-once", "Namespace": "default"}

    async def register(session: aiohttp.ClientSession) -> None:
        async with session.put(f"{nodes[1].url}/v1/volumes", json={"Volumes": [made]}) as response:
            assert response.status == 200

    run(register)
    expect(page.locator(".events")).to_contain_text("seen-at-once registered")


def test_anything_is_reached_by_keyboard_alone(page: Page) -> None:
    page.goto("")
    expect(page.locator(".member").first).to_be_visible()
    page.keyboard.press("Control+k")
    page.keyboard.type("search-postgres-primary-002")
    expect(page.get_by_role("option")).to_have_count(1)
    page.keyboard.press("Enter")
    expect(page).to_have_url(re.compile("#/volumes/platform/search-postgres-primary-002$"))
    expect(page.get_by_role("button", name="Deregister")).to_be_visible()
    page.keyboard.press("Control+k")
    page.keyboard.type("deregister")
    page.keyboard.press("Enter")
    expect(page.get_by_label("Type search-postgres-primary-002 to go on")).to_be_focused()
    page.keyboard.press("Escape")
    page.keyboard.press("Control+k")
    page.keyboard.type("dark theme")
    page.keyboard.press("Enter")
    expect(page.locator("html")).to_have_attribute("data-theme", "dark")
    page.goto("#/volumes")
    expect(page.locator("tbody tr").first).to_be_visible()
    page.keyboard.press("/")
    expect(page.get_by_role("searchbox")).to_be_focused()


def test_something_is_seen_before_the_modules_come(page: Page) -> None:
    page.route("**/main.js", lambda route: route.abort())
    page.goto("")
    expect(page.get_by_text("volstore", exact=True)).to_be_visible()


def test_choosing_by_keyboard_keeps_the_focus(page: Page) -> None:
    page.goto("#/volumes")
    chip = page.get_by_role("link", name="In use")
    chip.focus()
    page.keyboard.press("Enter")
    expect(chip).to_have_attribute("aria-current", "true")
    expect(chip).to_be_focused()
    columns = page.locator("summary")
    columns.focus()
    page.keyboard.press("Enter")
    page.get_by_label("External ID").last.focus()
    page.keyboard.press("Space")
    expect(page.get_by_role("columnheader", name="External ID")).to_be_visible()
    page.keyboard.press("Escape")
    expect(columns).to_be_focused()
    expect(page.locator("details")).not_to_have_attribute("open", "")
    page.get_by_role("link", name="Next").press("Enter")
    expect(page.get_by_role("main")).to_be_focused()


def test_a_volume_says_how_far_its_host_is_with_mounting_it(page: Page, nodes: list[Agent]) -> None:
    plugins = {"aws-ebs0": {"Healthy": True, "NodeInfo": {"ID": "i-managed"}}}
    host = {"SecretID": node_id(900), "Status": "ready", "ManagesVolumes": True, "CSINodePlugins": plugins}
    made = {**volumes(1)[0], "ID": "mounted-by-us", "ExternalID": "vol-mounted-by-us", "PluginID": "aws-ebs0"}
    job = {**allocation(900, made), "NodeID": node_id(900)}
    claim = {"AllocationID": job["ID"], "Mode": "write", "Path": "/srv/data"}

    async def mount(session: aiohttp.ClientSession) -> None:
        for path, body in (
            (f"node/{node_id(900)}", host),
            ("volumes", {"Volumes": [made]}),
            ("allocations", {"Allocations": [job]}),
            ("volume/csi/mounted-by-us/claim", claim),
        ):
            async with session.put(f"{nodes[1].url}/v1/{path}", json=body) as response:
                assert response.status == 200, await response.text()

    run(mount)
    page.goto("#/volumes/default/mounted-by-us")
    expect(page.locator(".claims")).to_contain_text("On its nodeWaiting to be mounted")


def test_a_browser_without_shared_workers_shows_events(page: Page) -> None:
    page.add_init_script("delete window.SharedWorker")
    page.goto("#/events")
    expect(page.locator(".events li").first).to_be_visible()


def test_one_tab_asks_for_the_members_and_another_takes_over(page: Page) -> None:
    """The timers of `page` stand still until `go()`, so it never asks again by itself."""
    other = page.context.new_page()
    page.add_init_script("{ const due = []; setTimeout = (f) => due.push(f); go = () => due.splice(0).map(f => f()) }")
    page.goto("#/nowhere")
    expect(page.locator(".strip")).to_contain_text("3 servers")
    leaderless = page.request.get("/v1/operator/node").json() | {"leader": ""}
    other.route("**/v1/operator/node", lambda route: route.fulfill(json=leaderless))
    other.goto("#/nowhere")
    expect(page.locator(".strip")).to_contain_text("No leader")
    other.close()
    page.evaluate("setInterval(go, 100)")
    expect(page.locator(".strip")).to_contain_text("3 servers")


def test_thousands_of_claims_are_shown_a_page_at_a_time(page: Page) -> None:
    path = "/v1/volume/csi/orders-postgres-primary-000"
    volume = page.request.get(path).json()
    (claim,) = volume["WriteClaims"].values()
    volume["ReadClaims"] = {f"a{n}": claim | {"AllocationID": f"a{n}"} for n in range(2000)}
    page.route(f"**{path}?*", lambda route: route.fulfill(json=volume))
    page.goto("#/volumes/default/orders-postgres-primary-000?page=999")
    expect(page.locator(".claims li")).to_have_count(1)
    page.get_by_role("link", name="Before").click()
    expect(page.locator(".claims li")).to_have_count(10)
    expect(page.locator(".pager")).to_contain_text("1,991 to 2,000 of 2,001")


def test_thousands_of_instances_are_shown_a_page_at_a_time_with_the_sick_first(page: Page) -> None:
    id = page.request.get("/v1/plugins?type=csi").json()[0]["ID"]
    plugin = page.request.get(f"/v1/plugin/csi/{id}").json() | {"Controllers": {}}
    instance = next(iter(plugin["Nodes"].values()))
    plugin["Nodes"] = {f"n{n}": instance | {"Healthy": n != 1999} for n in range(2000)}
    page.route("**/v1/plugin/csi/*", lambda route: route.fulfill(json=plugin))
    page.goto(f"#/plugins/{id}")
    expect(page.locator("tbody tr")).to_have_count(50)
    expect(page.locator("tbody tr").first).to_contain_text("n1999")
    expect(page.locator(".pager")).to_contain_text("1 to 50 of 2,000")


def test_the_overview_and_a_volume_show_the_servers_list_of_problems(page: Page) -> None:
    id, node, plugins = "-address=127.0.0.1:9", node_id(902), {"own": {"Healthy": True}}
    capability = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": id, "PluginID": "own", "ExternalID": "own", "RequestedCapabilities": [capability]}
    job = {"ID": node_id(903), "NodeID": node, "JobID": "db", "ClientStatus": "running", "DesiredStatus": "run"}
    put(page, f"node/{node}", {"SecretID": node, "Name": "dead.example.net", "CSINodePlugins": plugins})
    put(page, "volumes", {"Volumes": [{**volume, "Context": {"k": "\b\f\u202e${x}"}}]})
    put(page, "allocations", {"Allocations": [job]})
    put(page, f"volume/csi/{id}/claim", {"AllocationID": job["ID"], "Mode": 1})
    put(page, f"node/{node}/status", {"Status": "down"})
    try:
        page.goto("")
        texts = page.request.get("/v1/operator/health").json()["Problems"]
        lasting = [text[0].upper() + text[1:] for text in texts if text.startswith(("node ", "plugin "))]
        assert f"Node dead.example.net is down and keeps volume {id}" in "".join(lasting)
        for text in lasting:
            expect(page.locator(".problems")).to_contain_text(text)
        page.goto(f"#/volumes/default/{id}")
        expect(page.locator(".problems p > span")).to_have_text([re.compile("^Node dead"), re.compile("^Plugin own")])
        for summary in page.locator("summary").all():
            summary.click()
        expect(page.get_by_label("volstore", exact=True).last).to_contain_text(f" -- {id}")
        expect(page.get_by_label("Terraform", exact=True)).to_contain_text(r'"\u0008\u000c\u202e$${x}"')
        expect(page.get_by_label("JSON", exact=True)).to_contain_text(r"\u202e")
    finally:
        put(page, f"volume/csi/{id}/claim", {"AllocationID": job["ID"], "Mode": "release"})
        for path in (f"volume/csi/{id}?force=true", f"node/{node}", f"allocation/{job['ID']}"):
            assert page.request.delete(f"/v1/{path}").ok, path
