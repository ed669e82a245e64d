"""The first page says whether the data is safe, as `volstore status` does, and what went wrong while nobody looked."""

import re
import time

import pytest
from playwright.sync_api import expect

from tests.registry.ui.company import DatedRestic
from tests.registry.ui.fleet import HOSTILE
from tests.registry.ui.helpers import card, fits_everybody, host, page, phones
from tests.registry.ui.hosts import GIB, send
from tests.registry.ui.looks import PICTURES
from tests.registry.ui.replicating_hosts import CLASS, ReplicatingHost, create_replicated
from volstore.protocol.replicas import TAKE_OVER
from volstore.protocol.volume_users import CONTAINER, SERVICE, User

__all__ = ["host", "page", "phones"]
pytestmark = pytest.mark.timeout(300)

SERVICES, COPIES = "Services that run and can fail over", "Volumes with two current copies"
BACKUPS = "Volumes with a recent backup"


@pytest.fixture(scope="module")
def hosts(host):
    """pg runs on a, with manual failover and without a backup. wiki runs on b, and lacks nothing."""
    a, b, c = made = [ReplicatingHost(host.url, 10 + number, name) for number, name in enumerate("abc")]
    send(host.url, "class/replicated", CLASS)
    for number, (id, holder) in enumerate((("pg", a), ("wiki", b))):
        create_replicated(id, GIB, (holder, c), made)
        holder.serve(id, 50 + number, User(SERVICE, f"{id}.service"), c)
    send(host.url, "volume/csi/pg/failover", {"Failover": "manual"})
    host.restic = a.restic = b.restic = c.restic = DatedRestic(host.restic.disk_of)
    far_from_now = time.strftime("%H:%M", time.gmtime(time.time() + 12 * 3600))
    send(host.url, "volumes/backups/target?detach=true", {"Target": "/backups", "At": far_from_now})
    next(one for one in (host, *made) if one.work()["Operations"]).answer()
    send(host.url, "volume/csi/wiki/backup?detach=true")
    b.answer()
    return made


def leads_to(page, figure, link, *ids):
    page.goto("#/")
    card(page, figure).get_by_role("link", name=link, exact=True).click()
    expect(page.locator("tbody a.id")).to_have_text(list(ids))
    expect(page.locator(".chip[aria-current]")).to_be_in_viewport()


def test_each_figure_leads_to_its_rows_before_and_after_a_bad_night(page, hosts):
    a, b, c = hosts
    page.goto("#/")
    expect(page.get_by_role("heading", level=1)).to_have_text(re.compile(r"No problems, \d notices"))
    expect(page.locator(".notices")).to_contain_text("volstore volume failover")
    expect(page.locator(".failed-over")).to_have_count(0)
    fits_everybody(page, "notices")
    leads_to(page, SERVICES, "1 of 2", "wiki")
    leads_to(page, SERVICES, "1 can\u2019t fail over", "pg")
    expect(page.locator("tbody")).to_contain_text("the failover of volume pg is manual")
    leads_to(page, COPIES, "2 of 2", "pg", "wiki")
    leads_to(page, BACKUPS, "1 of 2", "wiki")
    leads_to(page, BACKUPS, "1 without a recent backup", "pg")

    a.restic.places["/backups"].is_away = True
    send(a.url, "volume/csi/pg/backup?detach=true")
    a.answer()
    b.die()
    leads_to(page, SERVICES, "1 not running", "wiki")
    c.ask("wiki", TAKE_OVER)
    c.mount("wiki", 60, User(SERVICE, "wiki.service"))
    for setting in ("automatic", "manual") * 4:
        send(a.url, "volume/csi/pg/failover", {"Failover": setting})
    leads_to(page, COPIES, "1 lacking a copy", "wiki")
    expect(page.locator(".head")).to_contain_text("2 volumes, 1 lacking a copy.")
    fits_everybody(page, "lacking-a-copy")
    page.goto("#/")
    expect(card(page, "What happened last").locator(".incident")).to_contain_text(
        [
            "wiki: failed over from host b to host c",
            "wiki: host b, which had the volume, went down",
            "pg: backup failed: ",
        ]
    )
    assert page.locator("main").inner_text().startswith("Service wiki now runs on host c, after a failover.")
    fits_everybody(page, "bad-night")
    page.set_viewport_size({"width": 1280, "height": 800})
    page.screenshot(path=PICTURES / "bad-night-1280-light.png", full_page=True)
    page.goto("#/volumes")
    expect(page.get_by_role("columnheader", name="Last backup")).to_be_visible()
    page.screenshot(path=PICTURES / "last-backup-1280-light.png")
    page.get_by_role("navigation", name="Pages", exact=True).get_by_role("link", name="Backups").click()
    expect(page).to_have_url(re.compile("#/backups$"))


def test_an_unknown_kind_shows_with_its_cure_and_all_is_well_only_without_any_risk(page, hosts):
    health = page.request.get("/v1/operator/health").json() | {"Details": [], "Problems": []}
    safety = dict.fromkeys(page.request.get("/v1/volumes/safety").json(), 1) | {"FailedOver": []}
    page.route("**/v1/operator/health*", lambda route: route.fulfill(json=health))
    page.route("**/v1/volumes/safety*", lambda route: route.fulfill(json=safety))
    page.route("**/v1/nodes?*", lambda route: route.fulfill(json=[]))  # Other tests leave nodes down.
    unknown = {"Kind": "flood", "Text": f"water in {HOSTILE}", "Cure": "Run `pump`.", "Effects": []}
    page.goto("#/")
    for causes, notices, backed_up, heading in (
        ([unknown | {"Weight": "problem"}], [], 1, "One thing needs attention"),
        ([], [unknown | {"Weight": "notice"}], 1, "No problems, 1 notice"),
        ([], [], 0, "No problems"),
        ([], [], 1, "All is well"),
    ):
        health |= {"Causes": causes, "Notices": notices}
        safety["BackedUp"] = backed_up
        page.reload()
        expect(page.get_by_role("heading", level=1)).to_have_text(heading)
        expect(page.locator(".cure code")).to_have_text(["pump"] * len(causes + notices))
        assert page.locator("img, main script").count() == 0


def test_a_cure_that_effects_share_stands_once_and_servers_come_last(page):
    cure = "For more, see `journalctl -u volstore` on a."
    effects = [{"Kind": "server", "Text": text, "Cure": cure} for text in ("a is silent", "no link to a")]
    effects.append({"Kind": "no-standby", "Text": "pg has no standby", "Cure": ""})
    cause = {"Kind": "host-down", "Text": "host a is down", "Effects": [0, 1, 2]}
    health = page.request.get("/v1/operator/health").json() | {"Causes": [cause], "Details": effects, "Notices": []}
    page.route("**/v1/operator/health*", lambda route: route.fulfill(json=health))
    page.goto("#/")
    expect(page.locator(".cause li")).to_have_text(
        ["Pg has no standby", "a is silent", "no link to aFor more, see journalctl -u volstore on a."]
    )


def test_a_dead_host_is_one_statement_with_its_cure_and_the_rest_is_folded(page, hosts):
    effects = [{"Kind": "no-standby", "Text": f"{id} has no standby", "Cure": ""} for id in ("pg", "wiki")]
    causes = [
        {"Kind": "host-down", "Text": f"host {name} is down", "Cure": "Start a and b again.", "Effects": [place]}
        for place, name in enumerate("ab")
    ]
    notice = {"Kind": "flood", "Weight": "notice", "Text": "the floor is wet"}
    health = page.request.get("/v1/operator/health").json()
    health |= {"Causes": causes, "Details": effects, "Notices": [notice]}
    page.route("**/v1/operator/health*", lambda route: route.fulfill(json=health))
    page.goto("#/")
    visible = page.locator(":is(.problems, .notices) :is(p > span, .cure):visible")
    expect(visible).to_have_text(["Host a is down", "Host b is down", "Start a and b again."])
    assert page.locator(".problems").bounding_box()["y"] < page.locator(".safety").bounding_box()["y"]
    for summary in page.locator("main summary").all():
        summary.click()
    expect(visible).to_contain_text(["Pg has no standby", "Wiki has no standby", "The floor is wet"])
    fits_everybody(page, "unfolded")

    for cause in causes:  # A scheduler's node has no cure of its own, so its effects say what to do.
        cause["Cure"] = ""
    page.reload()
    expect(visible).to_have_text(["Host a is down", "Pg has no standby", "Host b is down", "Wiki has no standby"])


def test_each_container_that_shares_a_claim_counts_as_a_writer(page, host):
    host.create("app", "fast")
    host.mount("app", 70, User(CONTAINER, "app"), User(CONTAINER, "stray"), User(SERVICE, "volstore-run-app.service"))
    page.goto("#/volumes/default/app")
    expect(page.locator(".head")).to_contain_text("2 writers")
    fits_everybody(page, "two-writers")
    page.goto("#/volumes?search=app")
    expect(page.locator("tbody")).to_contain_text("2 writers")
