"""After a restore to a new server, the console says that claims are refused, and warns before it resumes."""

from playwright.sync_api import expect

from tests.process.agents import agents
from tests.registry.ui.outages import VOLUME
from volstore.client import Connection, SyncClient


def test_the_resume_of_a_restored_registry_warns_of_a_second_writer(browser, tmp_path_factory):
    with agents(tmp_path_factory.mktemp("lost"), 1) as (lost,), agents(tmp_path_factory.mktemp("new"), 1) as (new,):
        for server in (lost, new):
            server.start()
        of_lost, of_new = (SyncClient(Connection(server.url), patience=120) for server in (lost, new))
        of_lost.put("/v1/node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": True}}})
        of_lost.put("/v1/volumes", {"Volumes": [{"ID": "db", "ExternalID": "db", **VOLUME}]})
        assert not of_new.get("/v1/operator/failover/deletes")["Claims"]
        of_new.transfer("PUT", "/v1/operator/snapshot", of_lost.transfer("GET", "/v1/operator/snapshot")[0])

        with browser.new_context(base_url=new.url) as context:
            page = context.new_page()
            page.goto("/ui/#/failover")
            banner = page.get_by_role("main").get_by_text("their claims are refused")
            expect(banner).to_be_visible()
            page.get_by_role("button", name="Resume failover").click()
            expect(page.get_by_role("dialog")).to_contain_text("can get a second writer")
            page.get_by_role("dialog").get_by_role("button", name="Resume").click()
            expect(banner).to_be_hidden()
        assert not of_new.get("/v1/operator/failover/deletes")["Claims"]
