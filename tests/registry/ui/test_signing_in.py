"""With access control, the console shows a token's possible actions, names missing rights, and can forget the token."""

import re
from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

import aiohttp
import pytest
from playwright.sync_api import Browser, Page, expect

from tests.process.agents import agents, leader
from tests.registry.api.login.helpers import CONFIG, OIDC, provider
from tests.registry.ui.conftest import run
from tests.registry.ui.helpers import card, press
from tests.registry.ui.looks import PICTURES, for_everybody
from tests.registry.ui.outages import READERS, sign_in
from tests.registry.ui.tabs import Tabs

VOLUME = {
    "ID": "db",
    "PluginID": "p",
    "RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}],
}

__all__ = ["provider"]

pytestmark = pytest.mark.timeout(300)


@dataclass
class Guarded:
    """A server with access control, and its first token."""

    url: str
    token: str

    def put(self, path: str, body: Any = None, method: str = "PUT") -> Any:
        async def send(session: aiohttp.ClientSession) -> Any:
            headers = {"X-Nomad-Token": self.token} if self.token else {}
            async with session.request(method, f"{self.url}/v1/{path}", json=body, headers=headers) as response:
                assert response.status == 200, await response.text()
                return await response.json(content_type=None)

        return run(send)

    def accepts(self, page: Page, secret: str) -> bool:
        return page.request.get("/v1/acl/token/self", headers={"X-Nomad-Token": secret}).ok


@pytest.fixture(scope="module")
def guarded(tmp_path_factory: pytest.TempPathFactory, browser: Browser) -> Iterator[Guarded]:
    with agents(tmp_path_factory.mktemp("guarded"), 1, "--acl-enabled", "--min-heartbeat-ttl", "24h") as (node,):
        node.start()
        run(lambda session: leader(session, [node], 120))
        found = Guarded(node.url, "")
        found.token = found.put("acl/bootstrap")["SecretID"]
        found.put("node/n", {"Name": "n", "CSINodePlugins": {"p": {"Healthy": True}}})
        found.put("volumes", {"Volumes": [VOLUME]})
        found.put("acl/policy/readers", {"Name": "readers", "Rules": READERS})
        yield found


@pytest.fixture(scope="module")
def visitors(browser: Browser, guarded: Guarded) -> Iterator[Tabs]:
    tabs = Tabs(browser, guarded.url, {"width": 1280, "height": 720})
    with tabs.context:
        yield tabs


@pytest.fixture
def visitor(visitors: Tabs) -> Iterator[Page]:
    with visitors.new() as page:
        yield page


def sign_out(page: Page) -> None:
    page.get_by_role("button", name="Sign out").click()
    expect(page.get_by_label("Token")).to_be_visible()
    expect(page.get_by_text("has not removed the token")).to_have_count(0)


def kept(page: Page) -> str:
    expect(page.get_by_role("button", name="Sign out")).to_be_visible()
    return str(page.evaluate("sessionStorage.getItem('volstore-token')"))


def test_a_token_shows_its_part_and_what_it_lacks_in_words_until_it_is_removed(visitor: Page, guarded: Guarded) -> None:
    made = guarded.put("acl/token", {"Name": "looker", "Type": "client", "Policies": ["readers"]})
    visitor.goto("#/volumes/default/db")
    sign_in(visitor, "wrong")
    expect(visitor.get_by_role("alert")).to_contain_text("not known here")
    for_everybody(visitor)
    sign_in(visitor, made["SecretID"])
    expect(visitor.get_by_role("heading", level=1)).to_contain_text("db")
    for name in "Take snapshot", "Grow", "Change":
        expect(visitor.get_by_role("button", name=name)).to_have_attribute("aria-disabled", "true")
    refused = visitor.get_by_role("button", name="Deregister")
    expect(refused).to_have_attribute("aria-disabled", "true")
    refused.click(force=True)
    expect(visitor.get_by_role("dialog")).to_contain_text("csi-write-volume")
    visitor.keyboard.press("Escape")
    guarded.put(f"acl/token/{made['AccessorID']}", method="DELETE")
    expect(visitor.get_by_role("alert")).to_contain_text("removed, or it has expired")


def test_a_token_that_may_only_list_is_told_so_before_it_fills_a_form_or_waits(visitor: Page, guarded: Guarded) -> None:
    rules = 'namespace "default" { capabilities = ["csi-list-volume"] }'
    guarded.put("acl/policy/listers", {"Name": "listers", "Rules": rules})
    made = guarded.put("acl/token", {"Name": "lister", "Type": "client", "Policies": ["listers"]})
    visitor.goto("#/volumes")
    sign_in(visitor, made["SecretID"])
    expect(visitor.locator("tbody tr").first).to_contain_text("db")
    expect(visitor.get_by_role("button", name="Create volume")).to_have_attribute("aria-disabled", "true")
    visitor.get_by_label("Select all on this page").check()
    expect(visitor.get_by_role("group", name="Selected volumes").locator("button:not([aria-disabled])")).to_have_text(
        ["Clear"]
    )
    expect(visitor.get_by_role("link", name="Register")).to_have_count(0)
    visitor.keyboard.press("Control+k")
    expect(visitor.get_by_role("option", name="Dark theme")).to_be_visible()
    expect(visitor.get_by_role("dialog")).not_to_contain_text(re.compile("Register|Create volume"))
    visitor.mouse.click(2, 2)
    expect(visitor.get_by_role("dialog")).to_have_count(0)
    visitor.goto("#/register")
    expect(visitor.get_by_role("main")).to_contain_text("Your token lacks csi-write-volume")
    visitor.goto("#/events")
    expect(visitor.get_by_role("main")).to_contain_text("Your token may not read volumes")


def test_a_rule_that_a_policy_says_is_read_beside_its_name(visitor: Page, guarded: Guarded) -> None:
    visitor.goto("")
    sign_in(visitor, guarded.token)
    visitor.goto("#/access")
    visitor.get_by_role("link", name="readers").click()
    expect(visitor.get_by_label("Rules of readers")).to_be_visible()
    for_everybody(visitor)
    expect(visitor.get_by_label("Rules of readers")).to_have_text(READERS)


def test_a_verdict_never_stands_beside_another_question(visitor: Page, guarded: Guarded) -> None:
    visitor.goto("")
    sign_in(visitor, guarded.token)
    visitor.goto("#/access")
    expect(visitor.locator(".verdict")).to_contain_text("Yes")
    visitor.route("**/v1/acl/why*", lambda route: None)
    visitor.get_by_label("Namespace").fill("other")
    expect(visitor.locator(".verdict")).to_have_text("Asking…")
    visitor.unroute("**/v1/acl/why*")  # This lets the held request go.
    expect(visitor.locator(".verdict")).to_contain_text("Yes")


@pytest.mark.parametrize(("link", "page"), [("#once=", ""), ("../?ott=", ""), ("clients/n?ott=", "nodes/n")])
def test_a_one_time_token_signs_in_and_leaves_the_address(
    visitor: Page, guarded: Guarded, link: str, page: str
) -> None:
    once = guarded.put("acl/token/onetime")["OneTimeToken"]["OneTimeSecretID"]
    visitor.goto(f"{link}{once}")
    expect(visitor.get_by_role("button", name="Sign out")).to_be_visible()
    assert visitor.url == f"{guarded.url}/ui/#/{page}"
    secret = kept(visitor)
    visitor.reload()  # The tab must remember that the console has made this token.
    sign_out(visitor)
    assert (guarded.accepts(visitor, secret), guarded.accepts(visitor, guarded.token)) == (False, True)
    expect(visitor.get_by_label("Token")).to_be_visible()
    assert visitor.evaluate("sessionStorage.length") == 0


def test_an_identity_provider_signs_in_and_so_does_what_it_signed(
    visitor: Page, guarded: Guarded, provider: str
) -> None:
    back = f"{guarded.url}/ui/"
    config = {**CONFIG, "OIDCDiscoveryURL": provider, "AllowedRedirectURIs": [back]}
    guarded.put("acl/auth-method", {**OIDC, "Config": config})
    signed = {"OIDCDiscoveryURL": provider, "BoundAudiences": ["ci"]}
    guarded.put("acl/auth-method", {**OIDC, "Name": "ci", "Type": "JWT", "Default": False, "Config": signed})
    guarded.put("acl/policy/writers", {"Name": "writers", "Rules": READERS.replace('"read"', '"write"', 1)})
    for method in ("sso", "ci"):
        guarded.put(
            "acl/binding-rule", {"AuthMethod": method, "Selector": "", "BindType": "policy", "BindName": "writers"}
        )
    visitor.goto("#/volumes/default/db")
    expect(visitor.get_by_role("button", name="Sign in with sso")).to_be_visible()
    visitor.screenshot(path=PICTURES / "sign-in.png")
    visitor.get_by_role("button", name="Sign in with sso").click()
    visitor.wait_for_url(f"{provider}/**")
    visitor.locator("input[name=sub]").fill("ann")
    visitor.locator("input[name=sub]").press("Enter")
    expect(visitor.get_by_role("heading", level=1)).to_contain_text("db")
    assert visitor.url == f"{back}#/volumes/default/db"
    for button in ("Protect", "Protect it", "Unprotect", "Lift the protection"):
        press(visitor, button)
    expect(card(visitor, "History").locator("li").first).to_contain_text(re.compile(r"unprotected by token .*\bann\b"))
    secret = kept(visitor)
    sign_out(visitor)
    assert not guarded.accepts(visitor, secret)
    sign_in(visitor, "aaaa.bbbb.cccc")
    expect(visitor.get_by_role("alert")).to_contain_text("unable to validate provided token")
    visitor.goto("?state=x&code=y#/volumes")
    expect(visitor.get_by_role("alert")).to_contain_text("This tab has not begun to log in")
    assert "code" not in visitor.url


def test_a_pasted_token_outlasts_the_sign_out_even_if_it_is_a_session(visitor: Page, guarded: Guarded) -> None:
    once = guarded.put("acl/token/onetime")["OneTimeToken"]["OneTimeSecretID"]
    secret = guarded.put("acl/token/onetime/exchange", {"OneTimeSecretID": once})["Token"]["SecretID"]
    visitor.goto("#/volumes")
    for pasted, problem in ((f"“{secret}”", "no character such as “"), ("  ", "Paste the SecretID")):
        sign_in(visitor, pasted)
        expect(visitor.get_by_role("alert")).to_contain_text(problem)
        expect(visitor.get_by_role("button", name="Sign out")).to_have_count(0)
    sign_in(visitor, f" {secret} ")
    sign_out(visitor)
    assert guarded.accepts(visitor, secret)


def test_a_link_signs_in_an_open_tab_and_the_sign_out_reaches_its_copy(visitor: Page, guarded: Guarded) -> None:
    once = guarded.put("acl/token/onetime")["OneTimeToken"]["OneTimeSecretID"]
    visitor.goto("#/nodes")
    expect(visitor.get_by_label("Token")).to_be_visible()
    visitor.route("**/onetime/exchange", lambda route: None)
    visitor.goto(f"#once={once}/volumes")
    expect(visitor.get_by_role("main")).to_contain_text("Signing in…")
    assert once not in visitor.content() + visitor.url
    visitor.unroute("**/onetime/exchange")  # This lets the held request go.
    expect(visitor.locator("tbody")).to_contain_text("db")
    copy = visitor.context.new_page()
    copy.goto("#/volumes")
    copy.evaluate("kept => Object.assign(sessionStorage, kept)", visitor.evaluate("({...sessionStorage})"))
    copy.reload()
    expect(copy.locator("tbody")).to_contain_text("db")
    sign_out(visitor)
    expect(copy.get_by_role("alert")).to_contain_text("you signed out in another tab")


def test_a_link_replaces_nobody_who_is_signed_in(visitor: Page, guarded: Guarded) -> None:
    visitor.goto("#/volumes")
    visitor.get_by_label("Keep it until this tab is closed").check()
    sign_in(visitor, guarded.token)
    expect(visitor.get_by_role("button", name="Sign out")).to_be_visible()
    once = guarded.put("acl/token/onetime")["OneTimeToken"]["OneTimeSecretID"]
    visitor.goto(f"?again#once={once}")
    expect(visitor.locator(".banner")).to_contain_text("You stay signed in")
    assert once not in visitor.url
    guarded.put("acl/token/onetime/exchange", {"OneTimeSecretID": once})  # nobody has used it
    visitor.goto("?error=x#/volumes")
    expect(visitor.locator("tbody tr").first).to_contain_text("db")
    assert visitor.url.endswith("/ui/#/volumes")


def test_events_are_for_the_eyes_of_the_token_that_saw_them(visitor: Page, guarded: Guarded) -> None:
    visitor.goto("#/events")
    sign_in(visitor, guarded.token)
    guarded.put("acl/policy/secret-plans", {"Name": "secret-plans", "Rules": READERS})
    events = visitor.locator(".events li")
    expect(events.first).to_contain_text("secret-plans")
    made = guarded.put("acl/token", {"Name": "looker", "Type": "client", "Policies": ["readers"]})
    short = guarded.put("acl/token", {"Name": "brief", "Type": "management"})
    sign_out(visitor)
    sign_in(visitor, short["SecretID"])
    expect(visitor.locator(".events")).to_contain_text("secret-plans")
    guarded.put(f"acl/token/{short['AccessorID']}", method="DELETE")
    expect(visitor.get_by_role("alert")).to_contain_text("removed, or it has expired")
    sign_in(visitor, made["SecretID"])
    guarded.put("volumes", {"Volumes": [{**VOLUME, "ID": "fresh"}]})
    expect(visitor.locator(".events")).to_contain_text("fresh")
    expect(visitor.locator(".events")).not_to_contain_text("secret-plans")


def test_the_form_follows_the_rights_in_the_chosen_namespace(visitor: Page, guarded: Guarded) -> None:
    guarded.put("namespace/team", {})
    guarded.put("acl/policy/team", {"Name": "team", "Rules": 'namespace "team" { policy = "write" }'})
    made = guarded.put("acl/token", {"Type": "client", "Policies": ["team", "readers"]})
    visitor.route("**/v1/operator/node", lambda route: None)  # nothing else loads the page again
    visitor.goto("#/volumes")
    sign_in(visitor, made["SecretID"])
    visitor.get_by_role("link", name="Register").click()
    button = visitor.get_by_role("button", name="Register", exact=True)
    expect(button).to_be_enabled()
    visitor.get_by_label("Namespace").select_option("default")
    expect(button).to_be_disabled()
