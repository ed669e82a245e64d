"""With access control, the page outlasts series of failures, and tells each user the truth about them."""

import re

import pytest
from playwright.sync_api import expect

from tests.process.agents import agents
from tests.registry.ui.outages import FLAGS, MANAGEMENT, Cluster, kill, open_volumes, says, shows, sign_in, silence, tab

pytestmark = pytest.mark.timeout(400)


@pytest.fixture(scope="module")
def cluster(tmp_path_factory, browser):
    with agents(tmp_path_factory.mktemp("outages"), 3, *FLAGS) as servers:
        yield Cluster(servers)


@pytest.fixture
def page(browser, cluster):
    with tab(browser, cluster, cluster.servers[0].url) as opened:
        yield opened


def test_servers_that_have_restarted_still_serve_the_page_of_a_dead_one(browser, cluster):
    home, *others = cluster.servers
    with tab(browser, cluster, home.url.replace("127.0.0.1", "localhost")) as page:
        open_volumes(page, cluster.reader)
        kill(home)
        says(page, "It goes on with s")
        for server in others:
            kill(server)
        says(page, "No server has answered")
        for server in others:
            server.start()
        cluster.register("after-restarts", at=others)
        shows(page, "after-restarts")


def test_a_page_reaches_a_server_that_was_down_when_the_page_was_loaded(page, cluster):
    home, second, late = cluster.servers
    kill(late)
    kill(home)
    (home.folder / home.name / "other-servers").unlink()  # As if the two servers had never met.
    home.start()
    cluster.register("without-s3", at=[home])
    open_volumes(page, cluster.reader)
    assert late.http not in page.locator("html").get_attribute("data-members")
    cluster.mend()
    for _ in range(2):  # The first answer may have been on its way already.
        page.wait_for_event("requestfinished", lambda request: request.url.endswith("/ui/members"))
    kill(home)
    kill(second)
    says(page, "s3 knows of no leader")
    second.start()
    cluster.register("with-s3", at=[late])
    shows(page, "with-s3")


def test_an_ordinary_user_reads_that_there_is_no_leader(page, cluster):
    open_volumes(page, cluster.reader)
    for server in cluster.servers[1:]:
        silence(server)
    says(page, "s1 knows of no leader")
    page.reload()
    says(page, "s1 knows of no leader")
    expect(page.locator(".account")).to_have_text("looker")
    shows(page, "db")
    expect(page.locator(".banner a")).to_have_count(0)
    cluster.mend()
    expect(page.locator(".banner")).to_have_count(0)


def test_a_write_to_a_silent_server_ends_and_the_page_goes_on_and_comes_back(page, cluster):
    home, *others = cluster.servers
    open_volumes(page, MANAGEMENT)
    # The write gets no answer, however late the signal comes.
    page.route(f"{home.url}/v1/namespace**", lambda route: route.request.method == "PUT" or route.fallback())
    page.goto("#/namespaces")
    page.get_by_role("button", name="Create").first.click()
    page.get_by_role("dialog").get_by_label("Name", exact=True).fill("team")
    with page.expect_request(lambda request: request.method == "PUT"):
        page.keyboard.press("Enter")
    silence(home)
    expect(page.get_by_role("dialog").get_by_role("alert")).to_contain_text("It may have been done all the same")
    page.keyboard.press("Escape")
    page.goto("#/volumes")
    cluster.register("beside-silence", at=others)
    shows(page, "beside-silence")
    cluster.mend()
    expect(page.locator(".banner")).to_have_count(0)


def test_a_token_that_no_server_confirms_is_no_sign_in(page, cluster):
    page.goto("#/volumes")
    expect(page.get_by_label("Token")).to_be_visible()
    for server in cluster.servers:
        silence(server)
    sign_in(page, cluster.reader)
    expect(page.get_by_role("alert")).to_contain_text("you are not signed in")
    expect(page.get_by_role("button", name="Sign out")).to_have_count(0)
    expect(page.get_by_label("Token")).to_have_value(cluster.reader)
    cluster.mend()
    expect(page.locator(".banner")).to_have_count(0)
    page.get_by_label("Token").press("Enter")
    shows(page, "db")


def test_a_link_and_a_sign_out_wait_for_the_end_of_an_outage(page, cluster):
    link = cluster.link()
    page.goto("#/volumes")
    expect(page.get_by_label("Token")).to_be_visible()
    for server in cluster.servers:
        kill(server)
    page.goto(f"{link}/volumes")
    expect(page.get_by_role("alert")).to_contain_text("The page keeps trying")
    cluster.mend()
    shows(page, "db")

    for server in cluster.servers:
        kill(server)
    page.get_by_role("button", name="Sign out").click()
    says(page, "has not removed the token of your session yet")
    page.get_by_role("link", name="Overview").click()
    page.get_by_role("link", name="Volumes", exact=True).first.click()
    expect(page.locator("tbody")).to_have_count(0)
    cluster.mend()
    expect(page.locator(".banner")).to_have_count(0)
    assert (cluster.sessions(), page.evaluate("sessionStorage.length")) == ([], 0)


def test_a_slow_overview_is_loaded_again_as_soon_as_the_leader_is_lost(page, cluster):
    """A page that took long to load rests for long, and a silent server makes health slow."""
    open_volumes(page, MANAGEMENT)
    page.route("**/v1/operator/health*", lambda route: (page.wait_for_timeout(1000), route.continue_()), times=1)
    page.goto("#/")
    expect(page.locator(".head")).to_contain_text("can survive the loss of 1")
    # From here on the page's rest never ends by itself.
    page.evaluate("""() => {
      const [later, now] = [window.setTimeout, performance.now()]
      performance.now = () => now
      window.setTimeout = (act, milliseconds) => (milliseconds > 5000 ? 0 : later(act, milliseconds))
    }""")
    for server in cluster.servers[1:]:
        kill(server)
    expect(page.locator(".head")).to_contain_text("The cluster has no leader")
    expect(page.get_by_role("heading", level=1)).to_contain_text("attention")
    expect(page.get_by_role("region", name="Cluster")).not_to_contain_text("follows")


def test_commands_name_the_server_in_use_and_not_the_dead_one(page, cluster):
    open_volumes(page, cluster.reader)
    page.goto("#/volumes/default/db")
    command = page.get_by_label("On another machine, run this first", exact=True)
    expect(command).to_contain_text(f"VOLSTORE_ADDR={cluster.servers[0].url}")
    kill(cluster.servers[0])
    expect(command).to_contain_text(re.compile("|".join(f"VOLSTORE_ADDR={one.url}" for one in cluster.servers[1:])))


def test_a_visitor_gets_the_form_also_without_a_leader(page, cluster):
    for server in cluster.servers[1:]:
        silence(server)
    page.goto("#/volumes")
    says(page, "s1 knows of no leader")
    expect(page.get_by_label("Token")).to_be_focused()


def test_the_overview_never_says_that_all_is_well_beside_a_server_that_is_gone(page, cluster):
    open_volumes(page, MANAGEMENT)
    page.goto("#/")
    expect(page.get_by_role("heading", level=1)).to_contain_text("No problems")
    page.route("**/v1/operator/health*", lambda route: None)  # Health waits for the lost server.
    kill(cluster.servers[2])
    expect(page.get_by_role("region", name="Cluster")).to_contain_text("gone")
    expect(page.get_by_role("heading", level=1)).to_have_text("s3 is gone")
    expect(page.locator(".head")).not_to_contain_text("can survive")
