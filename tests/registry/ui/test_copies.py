"""The console shows the copies of a replicated volume, and offers the action that helps."""

import re

import pytest
from playwright.sync_api import expect

from tests.registry.ui.fleet import HOSTILE
from tests.registry.ui.helpers import card, fits_everybody, host, page, phones, press, submit
from tests.registry.ui.hosts import GIB, send
from tests.registry.ui.replicating_hosts import CLASS, ReplicatingHost, create_replicated
from volstore.protocol.volume_users import SERVICE, User

__all__ = ["host", "page", "phones"]
pytestmark = pytest.mark.timeout(300)


@pytest.fixture(scope="module")
def hosts(host):
    made = [ReplicatingHost(host.url, 10 + number, f"host-{letter}") for number, letter in enumerate("abcde")]
    send(host.url, "class/replicated", CLASS)
    return made


def expect_copies(page, *patterns):
    expect(card(page, "Copies").get_by_role("listitem")).to_have_text([re.compile(one) for one in patterns])


def test_a_dead_hosts_copy_is_replaced_and_the_new_one_shows_its_progress(page, hosts):
    a, b, c, *_ = hosts
    create_replicated("pg", GIB, (a, b), hosts)
    a.serve("pg", 50, User(SERVICE, "pg.service"), b)
    page.goto("#/volumes/default/pg")
    expect_copies(page, "host-athis host holds the volumeCurrent$", "host-bCurrent$")
    expect(card(page, "Copies")).to_contain_text("Last compared: never")
    expect(page.get_by_role("button", name="Take snapshot")).to_have_count(0)
    limits = [{"Kind": "space", "Used": 97 * GIB, "Available": 3 * GIB}]
    b.own(f"node/{b.id}/storage-report", {"PluginID": "replicated", "Name": "vg0", "Limits": limits})
    expect(page.locator(".problems")).to_contain_text("on node host-b is 97% full")
    b.die()
    a.go_on_alone("pg")
    expect_copies(page, "Current$", "host-bAwayits host is down$")
    expect(page.locator(".problems li")).to_have_text([re.compile("has only one good copy.*node replace -- host-b")])
    fits_everybody(page, "copies")
    page.goto("#/")
    cause = page.locator(".problems .cause", has_text="Host host-b is down")
    expect(cause.get_by_role("link", name="The node")).to_be_visible()
    expect(cause.get_by_role("link", name="Its volumes")).to_have_count(0)  # It holds none, so that list is empty.
    page.goto(f"#/nodes/{b.id}")
    expect_copies(page, "pgthe copy on host-a is currentAwayits host is down$")
    expect(page.locator("main .state.ok")).to_have_count(0)
    # The host's one cure removes its node, and only then is the new copy the next step.
    send(b.url, f"node/{b.id}/fence", {"Reason": "its host is gone for good"})
    send(b.url, f"node/{b.id}/remove")
    hosts[1] = ReplicatingHost(b.url, 19, "host-b")
    page.goto("#/volumes/default/pg")
    press(page, "Replace")
    submit(page, {"New host": "host-c"})
    expect_copies(page, "host-a", "host-c")
    page.goto("#/volumes")
    for percent in (40, 70):
        a.fill("pg", c, percent)
        expect(page.get_by_role("row").filter(has_text="pg")).to_contain_text(f"host-ccatching up, {percent}%")


def test_a_split_brain_is_resolved_only_after_the_loss_was_shown(page, hosts):
    *_, d, e = hosts
    create_replicated("split", GIB, (d, e), hosts)
    for one in (d, e):
        one.sees("split", Connected=False, Fault="split-brain", Detail=HOSTILE)
    page.goto("#/volumes/default/split")
    expect_copies(page, "host-dAway.*Use this copy", "host-eAway.*Use this copy")
    fits_everybody(page, "split-brain")
    press(card(page, "Copies").get_by_role("listitem").first, "Use this copy")
    expect(page.get_by_role("dialog")).to_contain_text("written on host-e since the copies parted is lost")
    expect(page.get_by_role("button", name="Accept the loss")).to_be_disabled()
    submit(page, {"to go on": "split"})
    expect(page.get_by_role("dialog")).to_have_count(0)
    d.sees("split", Connected=False)
    expect_copies(page, "host-dCurrent$", "host-eCatching up")


def test_only_a_pause_is_said_to_stop_the_failover_of_a_replicated_volume(page, hosts):
    a, _, c, *_ = hosts
    create_replicated("free", GIB, (a, c), hosts)
    for number in range(20, 24):
        ReplicatingHost(a.url, number, f"silent-{number}").die()
    page.goto("#/")
    expect(page.locator("main")).to_contain_text("Failover through fence devices is held back")
    page.goto("#/volumes/default/free")
    expect(card(page, "Holder and standbys")).to_contain_text("Failover is automatic")
    expect(page.locator("main")).not_to_contain_text("held back")
    send(a.url, "operator/failover", {"Paused": True, "Reason": "new switches"})
    page.reload()
    expect(card(page, "Holder and standbys")).to_contain_text("Failover is paused")
