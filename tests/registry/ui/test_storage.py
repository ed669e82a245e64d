"""The console shows each storage once, and the bytes of volumes that have no size."""

import re

import pytest
from playwright.sync_api import Browser, expect

from tests.process.agents import agents, formed
from tests.registry.core.lifecycle.driver import Driver
from tests.registry.ui.conftest import run, watched
from tests.registry.ui.fleet import HOSTILE
from tests.registry.ui.helpers import card, fits_everybody
from tests.registry.ui.hosts import GIB, Host, send
from tests.registry.ui.tabs import Tabs

pytestmark = pytest.mark.timeout(300)


def test_a_shared_storage_is_shown_once_with_what_takes_its_room(tmp_path, browser: Browser) -> None:
    with agents(tmp_path, 1, "--min-heartbeat-ttl", "24h") as (server,):
        server.start()
        run(lambda session: formed(session, [server]))
        hosts = [Host(server.url, 1, "db-1", "nfs", Driver()), Host(server.url, 2, "db-2", "nfs")]
        volume = {"ID": "db", "Name": "db", "ExternalID": "vol-1", "PluginID": "nfs"}
        volume |= {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
        send(server.url, "volume/csi/db", {"Volumes": [volume]})
        report = {"PluginID": "nfs", "Name": HOSTILE, "SharedID": "1f"}
        report |= {"Limits": [{"Kind": "space", "Used": 85 * GIB, "Available": 15 * GIB}]}
        report |= {"Contents": {"Disks": {"vol-1": [3 * GIB, 9]}, "Snapshots": {}}}
        tabs = Tabs(browser, server.url, {"width": 390, "height": 844})
        with tabs.context:
            for page in watched(tabs):
                for host in hosts:
                    host.own(f"node/{host.id}/storage-report", report)
                page.goto("#/")
                rows = card(page, "Storage").get_by_role("listitem")
                expect(rows).to_have_text(
                    [re.compile("shared15 GiB free of 100 GiBVolumes 3 GiB.*Bin 0 B.*Nearly full")]
                )
                expect(page.locator(".notices")).to_contain_text("is 85% full, with 15 GiB free")
                fits_everybody(page, "storage")
                page.goto("#/volumes")
                expect(page.get_by_role("row").last).to_contain_text("3 GiB")
                page.goto("#/volumes/default/db")
                expect(card(page, "Usage")).to_contain_text("Its disk takes 3 GiB of the storage.")
                report["Limits"] = [{"Kind": "space", "Used": 99 * GIB, "Available": GIB}]
                for host in hosts:
                    host.own(f"node/{host.id}/storage-report", report)
                page.goto("#/")
                expect(rows.locator(".state")).to_have_text("Full")
                page.goto("#/volumes")
                for host in hosts:
                    host.die()
                page.goto("#/")
                expect(rows).to_contain_text([re.compile("No node reports it.*Measured")])
