"""During an upgrade, the console's requests may reach a server of the last release."""

import shutil
from pathlib import Path

import pytest
from playwright.sync_api import expect

import volstore.registry.ui
from tests.process.builds import PREVIOUS_RELEASE, release
from tests.registry.ui.conftest import watched
from tests.registry.ui.outages import sign_in
from tests.registry.ui.secured import WIDE, WRITER
from tests.registry.ui.tabs import Tabs
from tests.releases import trees

pytestmark = pytest.mark.timeout(300)

RULES = 'namespace "default" { policy = "write" }\nplugin { policy = "read" }'


@pytest.fixture
def server(browser, tmp_path):
    """It serves this tree's console, because no route of Playwright reaches the worker that follows the events."""
    tree, console = tmp_path / "tree", "volstore/registry/ui"
    shutil.copytree(release(PREVIOUS_RELEASE), tree, symlinks=True)
    shutil.rmtree(tree / console)
    shutil.copytree(Path(volstore.registry.ui.__file__).parent, tree / console)
    with trees.server(tree, tmp_path, "--name", "s1", "--acl-enabled", "--min-heartbeat-ttl", "1h") as started:
        yield started


@pytest.fixture
def page(browser, server):
    tabs = Tabs(browser, f"http://127.0.0.1:{server.port}", WIDE)
    with tabs.context:
        yield from watched(tabs)


def test_events_and_the_bin_work_and_no_other_disk_is_taken_for_the_typed_one(page, server):
    def done(method, path, body=None, token=""):
        status, answer = server.ask(method, f"/v1/{path}", body, token)[:2]
        assert status == 200, answer
        return answer

    root = done("PUT", "acl/bootstrap")["SecretID"]
    done("PUT", "acl/policy/team", {"Name": "team", "Rules": RULES}, root)
    team = done("PUT", "acl/token", {"Name": "team", "Type": "client", "Policies": ["team"]}, root)["SecretID"]
    done("PUT", "node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": True}}}, root)
    for id in "ab":
        done("PUT", f"volume/csi/{id}", {"ID": id, "PluginID": "p", "ExternalID": f"disk-{id}", **WRITER}, root)
        done("DELETE", f"volume/csi/{id}", None, root)
    page.goto("#/volumes")
    sign_in(page, team)
    expect(page.get_by_role("heading", level=1)).to_have_text("Volumes")
    page.goto("#/events")
    expect(page.locator(".events")).to_contain_text("b deregistered")
    page.goto("#/register")
    page.get_by_label("Plugin").select_option("p")
    page.get_by_label("External ID").fill("disk-b")
    expect(page.locator("#ExternalID-said")).to_contain_text("is in the bin, as volume b")
    page.goto("#/bin")
    expect(page.locator("tbody .id")).to_have_count(2)
    page.get_by_label("Find in Bin").fill("a")
    expect(page.get_by_role("main")).to_contain_text("can be searched once all servers are upgraded")
