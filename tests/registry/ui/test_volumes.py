"""Volumes are found, narrowed, sorted and read on the console, and its address holds the view."""

import re

from playwright.sync_api import APIResponse, Page, Route, expect

from tests import chance
from tests.registry.ui.conftest import put
from tests.registry.ui.fleet import BROKEN, HOSTILE, HOSTILE_ID, volumes

ROWS = "tbody tr"
LOOK = "**/v1/operator/node"
"""The request that a page repeats twice a second."""
COUNT_CHANGES = """window.changes = 0
const isAge = (node) => (node instanceof Text ? node.parentNode : node)?.nodeName === 'TIME'
new MutationObserver((all) => (changes += all.filter(({ target }) => !isAge(target)).length))
  .observe(document, { subtree: true, childList: true, characterData: true, attributes: true })"""


def test_the_overview_says_what_is_wrong_and_shows_each_server(page: Page) -> None:
    page.goto("")
    # Slow disks may need some, too.
    expect(page.get_by_role("heading", level=1)).to_have_text(re.compile("needs? attention"))
    expect(page.locator(".problems")).to_contain_text("healthy on 0 of 6 nodes")
    expect(page.locator(".problems").get_by_role("link", name=BROKEN)).to_be_visible()
    expect(page.locator(".member")).to_have_count(3)
    expect(page.locator(".member.leads")).to_have_count(1)
    expect(page.locator(".figures:not(.safety)")).to_contain_text("free")


def test_volumes_are_found_as_one_types_and_the_address_says_so(page: Page) -> None:
    page.goto("#/volumes")
    expect(page.locator(ROWS)).to_have_count(30)
    page.get_by_role("searchbox").press_sequentially("kafka orders")
    expect(page.locator(ROWS)).to_have_count(5)
    assert page.url.endswith("#/volumes?search=kafka+orders")
    expect(page.get_by_role("searchbox")).to_be_focused()
    page.reload()
    expect(page.get_by_role("searchbox")).to_have_value("kafka orders")
    expect(page.locator(ROWS)).to_have_count(5)


def test_a_field_keeps_the_focus_when_a_banner_above_the_page_goes(page: Page) -> None:
    page.goto("#/volumes")
    expect(page.locator(ROWS)).to_have_count(30)
    page.get_by_role("searchbox").focus()
    page.evaluate("document.querySelector('main').prepend(document.createElement('hr'))")
    page.keyboard.type("k")
    expect(page.locator("main > hr")).to_have_count(0)
    expect(page.get_by_role("searchbox")).to_be_focused()


def test_chips_and_choices_narrow_and_headings_sort(page: Page) -> None:
    page.goto("#/volumes")
    page.get_by_role("link", name="Can’t be mounted 11").click()
    expect(page.locator(ROWS)).to_have_count(11)
    page.get_by_label("Namespace").select_option("platform")
    expect(page.locator(ROWS).first).to_contain_text("platform")
    page.locator("th a").first.click()
    expect(page.get_by_role("columnheader", name="Volume")).to_have_attribute("aria-sort", "descending")
    page.go_back()
    page.go_back()
    expect(page.locator(ROWS)).to_have_count(30)


def test_pages_of_a_list_follow_each_other(page: Page) -> None:
    page.goto("#/volumes")
    first = page.locator(".id").first.text_content()
    page.get_by_role("link", name="Next").click()
    expect(page.locator(".pager")).to_contain_text("31 to 60 of 3")
    expect(page.locator(".id").first).not_to_have_text(str(first))
    page.get_by_role("link", name="Before").click()
    expect(page.locator(".id").first).to_have_text(str(first))


def test_a_volume_shows_who_uses_it(page: Page) -> None:
    page.goto("#/volumes/default/orders-postgres-primary-000")
    expect(page.get_by_role("heading", level=1)).to_contain_text("orders-postgres-primary-000")
    expect(page.locator(".claims")).to_contain_text("writes")
    expect(page.locator(".claims")).to_contain_text("worker-01.fra1.example.net")


def test_hostile_names_are_text_everywhere(page: Page) -> None:
    page.goto("#/volumes?search=onerror")
    expect(page.locator(ROWS)).to_have_count(1)
    expect(page.locator(ROWS)).to_contain_text(HOSTILE_ID)
    page.locator(".id").click()
    expect(page.get_by_role("heading", level=1)).to_contain_text(HOSTILE_ID)
    expect(page.locator(".facts").first).to_contain_text(HOSTILE)
    for summary in page.locator("summary").all():
        summary.click()
    expect(page.get_by_label("Terraform", exact=True)).to_contain_text("`$${7*7}")
    assert page.locator("img, main script").count() == 0
    assert "owned" not in page.title()


def test_a_page_that_nobody_touches_is_not_drawn_again(page: Page) -> None:
    first: list[APIResponse] = []

    def nothing_new(route: Route) -> None:
        if not first:
            first.append(route.fetch())
        route.fulfill(response=first[0])

    page.route(LOOK, nothing_new)
    # On a busy machine an answer may be late, which is news.
    page.add_init_script("{ const real = setTimeout; setTimeout = (f, ms) => f.name === 'fallSilent' || real(f, ms) }")
    page.goto("#/volumes")
    expect(page.locator(ROWS)).to_have_count(30)
    expect(page.locator(".strip")).to_be_visible()
    page.evaluate(COUNT_CHANGES)

    def changes_during_three_looks() -> int:
        page.evaluate("changes = 0")
        for _ in range(3):
            page.wait_for_event("response", lambda response: response.url.endswith("/v1/operator/node"))
        return int(page.evaluate("changes"))

    # The worker's first answer counts as a change. So the page is drawn once more, whenever that answer comes.
    assert changes_during_three_looks() == 0 or changes_during_three_looks() == 0


def test_a_letter_costs_one_question(page: Page) -> None:
    page.goto("#/volumes")
    expect(page.locator(".strip")).to_be_visible()
    asked: list[str] = []
    page.on("request", lambda request: asked.append(request.url))
    # The first letter learns what else there is to choose from, as of an index that is known by now.
    for text, found in ("k", "volumes found"), ("redis-17", "10 volumes found"):
        asked.clear()
        page.get_by_role("searchbox").fill(text)
        expect(page.locator(".head p")).to_contain_text(found)
    assert [url for url in asked if "/volumes/find" in url]
    assert not [url for url in asked if "/namespaces" in url or "/plugins" in url]


def test_a_filter_without_matches_does_not_say_that_there_are_no_volumes(page: Page) -> None:
    page.goto("#/volumes?state=free,in-use")
    expect(page.get_by_text("No volume matches")).to_be_visible()


def test_chosen_columns_show_on_a_laptop_and_follow_the_address(page: Page) -> None:
    page.set_viewport_size({"width": 1200, "height": 800})
    page.goto("#/volumes?columns=Size,Modes")
    expect(page.get_by_role("columnheader", name="Size")).to_be_visible()
    page.goto("#/volumes")
    expect(page.get_by_label("Modes")).not_to_be_checked()


def test_the_palette_finds_external_ids_and_says_when_nobody_answers(page: Page) -> None:
    (volume,) = volumes(1)
    cut = False
    page.route("**/search/fuzzy?*", lambda route: route.abort() if cut else route.continue_())
    page.goto("#/namespaces")
    page.get_by_role("button", name="Find anything").click()
    page.keyboard.insert_text(volume["ExternalID"])
    expect(page.get_by_role("option")).to_contain_text([volume["ID"]])
    cut = True
    page.keyboard.press("x")
    expect(page.get_by_role("dialog")).to_contain_text("does not answer")


def test_a_change_shows_without_the_pages_asking(page: Page) -> None:
    id, frozen = f"z{chance.some_uuid()}", page.request.get("/v1/operator/node").text()
    page.route(LOOK, lambda route: route.fulfill(body=frozen))
    page.goto(f"#/volumes?search={id}")
    expect(page.get_by_text("No volume matches")).to_be_visible()
    put(page, "volumes", {"Volumes": [volumes(1)[0] | {"ID": id, "ExternalID": id}]})
    expect(page.locator(ROWS)).to_have_count(1)


def test_held_events_stay_as_they_are(page: Page) -> None:
    id, other = f"z{chance.some_uuid()}", page.context.new_page()
    for tab in other, page:
        tab.goto(f"#/events?search={id}")
    page.get_by_role("button", name="Pause").click()
    put(page, "volumes", {"Volumes": [volumes(1)[0] | {"ID": id, "ExternalID": id}]})
    expect(other.locator(".events li")).to_have_count(1)
    page.get_by_role("searchbox").fill(id[:-1])
    assert page.locator(".events li").count() == 0
    page.get_by_role("button", name="Resume").click()
    expect(page.locator(".events li")).to_have_count(1)
