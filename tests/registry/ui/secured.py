"""A registry alone from `volstore setup`, with its own authority and with tokens."""

import pytest
from playwright.sync_api import expect

from tests.process.sites import a_site
from tests.registry.ui.conftest import watched
from tests.registry.ui.outages import sign_in
from tests.registry.ui.tabs import Tabs

WIDE, PHONE = {"width": 1440, "height": 900}, {"width": 390, "height": 844}
WRITER = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}


class Registry:
    def __init__(self, site):
        self.site, self.client = site, site.client()
        self.url, self.token = self.client.connection.address, self.client.connection.token

    def register(self, *ids, **more):
        usual = {"PluginID": "p", "RequestedCapabilities": [WRITER]}
        volumes = [usual | {"ID": id, "ExternalID": f"disk-{id}"} | more for id in ids]
        self.client.put("/v1/volumes", {"Volumes": volumes})

    def read(self, id, **where):
        return self.client.get(f"/v1/volume/csi/{id}", **where)

    def deregister(self, *ids):
        for id in ids:
            self.client.request("DELETE", f"/v1/volume/csi/{id}", {})

    def claim(self, id, holder, mode="write"):
        return self.client.put(f"/v1/volume/csi/{id}/claim", {"Holder": holder, "Mode": mode})

    def secrets(self, id):
        """Only a claim shows them."""
        claimed = self.claim(id, "looker")
        self.client.put(
            f"/v1/volume/csi/{id}/claim", {"Holder": "looker", "Number": claimed["Number"], "Mode": "release"}
        )
        return claimed["Secrets"] or {}

    def token_for(self, name, rules):
        self.client.put(f"/v1/acl/policy/{name}", {"Name": name, "Rules": rules})
        return self.client.put("/v1/acl/token", {"Name": name, "Type": "client", "Policies": [name]})["SecretID"]

    def open(self, page, address, token=""):
        page.goto(address)
        page.get_by_label("Keep it until this tab is closed").check()
        sign_in(page, token or self.token)
        expect(page.locator(".signin")).to_have_count(0)


@pytest.fixture(scope="module")
def registry(browser):
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done("plugin", "register", "p")
        made = Registry(site)
        made.client.put("/v1/namespace/prod", {})
        with made.client:
            yield made


@pytest.fixture(scope="module")
def profile(browser, registry):
    tabs = Tabs(browser, registry.url, WIDE)
    with tabs.context:
        yield tabs


@pytest.fixture
def page(profile):
    yield from watched(profile)
