"""In a real browser: without access control, a page of another site can neither write to a node nor read from it."""

import json
import threading
from collections.abc import Iterator
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from urllib.request import Request, urlopen

import pytest
from playwright.sync_api import Browser

from tests.bench.costs import serving
from tests.registry.http.registry import InProcessRegistry
from tests.registry.ui.conftest import STRANGER
from volstore.registry.api.acl.policy_parser import parse_policy
from volstore.registry.core.acl.commands import PutAclPolicy

WRITE = "async url => { await fetch(url, {method: 'POST', mode: 'no-cors', body: '{\"Name\": \"stolen\"}'}) }"


class _Page(BaseHTTPRequestHandler):
    def do_GET(self) -> None:
        self.send_response(200)
        self.send_header("Content-Type", "text/html")
        self.end_headers()
        self.wfile.write(b"<title>Free prizes</title>")


@pytest.fixture
def site() -> Iterator[str]:
    """A page of somebody else."""
    with ThreadingHTTPServer(("127.0.0.1", 0), _Page) as server:
        thread = threading.Thread(target=server.serve_forever)
        thread.start()
        yield f"http://{STRANGER}:{server.server_port}/"
        server.shutdown()
        thread.join()


def namespaces(node: str) -> list[str]:
    with urlopen(f"http://{node}/v1/namespaces") as answer:
        return [one["Name"] for one in json.load(answer)]


def test_a_page_of_another_site_cannot_use_a_node(browser: Browser, site: str) -> None:
    with serving(InProcessRegistry()) as (node, _):
        context = browser.new_context()
        page = context.new_page()
        page.goto(site)
        page.evaluate(WRITE, f"http://{node}/v1/namespace/stolen")  # sent without asking the node first
        assert namespaces(node) == ["default"]
        # The page's own name leads to the node now, so that to the browser they are one.
        port = node.rpartition(":")[2]
        answer = page.goto(f"http://{STRANGER}:{port}/v1/namespaces")
        assert answer is not None
        assert answer.status == 403
        assert page.evaluate("async () => (await fetch('/v1/namespaces')).status") == 403
        page.evaluate(WRITE, "/v1/namespace/stolen")
        assert namespaces(node) == ["default"]
        context.close()
        with urlopen(Request(f"http://{node}/v1/namespace/stolen", b'{"Name": "stolen"}', method="POST")):
            assert namespaces(node) == ["default", "stolen"]  # any program may do it


def test_a_page_whose_name_leads_to_a_node_cannot_make_its_first_token(browser: Browser) -> None:
    registry = InProcessRegistry()
    with serving(registry, acl=True) as (node, _), browser.new_context() as context:
        page = context.new_page()
        page.goto(f"http://{STRANGER}:{node.rpartition(':')[2]}/v1/regions")
        status = "async ([path, options]) => (await fetch(path, options)).status"
        assert (
            page.evaluate(status, ["/v1/acl/bootstrap", {"method": "POST", "headers": {"X-Nomad-Token": "x"}}]) == 403
        )
        rules = 'node { policy = "read" }'
        registry.apply(PutAclPolicy("anonymous", "", rules, parse_policy(rules)))
        for disguise in ({}, {"Accept-Language": ""}, {"Sec-Fetch-Mode": "cors"}, {"User-Agent": "curl"}):
            assert page.evaluate(status, ["/v1/nodes", {"headers": disguise}]) == 403
