"""The console's advice is safe, and its commands work as they are shown, on a server and on another machine."""

import json
import os
import re
import subprocess
import sys
from pathlib import Path

import pytest
from playwright.sync_api import expect

import volstore.registry.ui
from tests.process.sites import status_of
from tests.registry.ui.helpers import card, press, submit
from tests.registry.ui.secured import page, profile, registry

__all__ = ["page", "profile", "registry"]

pytestmark = pytest.mark.timeout(300)

FIRST = "On another machine, run this first"


def shown(page, name):
    return page.get_by_label(name, exact=True).text_content()


@pytest.fixture(params=["server", "elsewhere"])
def paste(request, page, registry, tmp_path):
    """Runs commands in a shell, and returns their output. Another machine has no context, and gets a typed token."""

    def run(*commands):
        variables = {"PATH": f"{Path(sys.executable).parent}:{os.environ['PATH']}"}
        variables |= {"HOME": str(tmp_path), "TMPDIR": str(tmp_path)}
        if request.param == "server":
            variables["XDG_CONFIG_HOME"] = str(registry.site.folder / "s1")
        else:
            commands = (shown(page, FIRST), *commands)
        shell = ["bash", "-ec", "\n".join(commands)]
        done = subprocess.run(
            shell, env=variables, cwd=tmp_path, input=f"{registry.token}\n", capture_output=True, text=True, timeout=120
        )
        assert done.returncode == 0, done.stderr
        return done.stdout

    return run


def test_the_examples_make_tokens_with_their_rights_and_replace_no_policy(page, registry, paste):
    registry.token_for("read-default", 'node { policy = "read" }')
    registry.open(page, "#/access")
    reader, writer = (
        registry.site.client(secret=re.search(r"Secret ID\s+= (\S+)", paste(shown(page, name)))[1])
        for name in ("A token that may only read", "A token that may manage volumes")
    )
    volume = {"ID": "made", "PluginID": "p", "AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    with reader, writer:
        writer.put("/v1/volumes", {"Volumes": [volume]})
        assert reader.get("/v1/volume/csi/made")["ID"] == "made"
        assert status_of(reader, "DELETE", "/v1/volume/csi/made", {}) == 403
    assert registry.client.get("/v1/acl/policy/read-default")["Rules"] == 'node { policy = "read" }'


def test_a_volume_is_copied_as_commands(page, registry, paste):
    registry.register("-it's", Namespace="prod")
    registry.open(page, "#/volumes/prod/-it's")
    assert "disk--it's" in paste(shown(page, "volstore"))
    answer = paste(f"VOLSTORE_TOKEN={registry.token}", shown(page, "curl"))
    assert json.loads(answer.removeprefix("Token: "))["ID"] == "-it's"


def test_a_forgotten_volume_comes_back_by_the_command_on_its_page(page, registry, paste, tmp_path):
    id = f"forgotten-{tmp_path.name[-1]}"
    registry.register(id, Meta={"owner": "ann"})
    registry.deregister(id)
    registry.site.done("volume", "bin", "forget", id)
    registry.open(page, f"#/volumes/default/{id}")
    paste(shown(page, "Restore"))
    expect(card(page, "Labels")).to_contain_text("owner=ann")


def test_the_commands_in_the_hints_of_all_pages_run(page, registry, paste):
    code = "".join(file.read_text() for file in Path(volstore.registry.ui.__file__).parent.rglob("*.js"))
    commands = set(re.findall(r"h\('code', {}, '(volstore [^']*)'\)", code))
    assert len(commands) > 8
    registry.open(page, "#/access")
    # The first is for a cluster that has no token yet, and the second never ends.
    paste(*sorted(commands - {"volstore acl bootstrap", "volstore events"}))


def test_the_advice_for_another_id_keeps_everything_and_the_old_page_leads_on(page, registry):
    settings = {"Meta": {"owner": "ann"}, "Context": {"zone": "a"}, "MountOptions": {"FSType": "xfs"}}
    registry.register("r1", Secrets={"password": "abc"}, **settings)
    before = registry.read("r1")
    registry.open(page, "#/register/default/r1")
    expect(page.locator(".head")).to_contain_text("restore it from the bin under that ID")
    registry.deregister("r1")

    page.goto("#/register")
    page.get_by_label("ID", exact=True).fill("r2")
    page.get_by_label("Plugin").select_option("p")
    page.get_by_label("External ID").fill("disk-r1")
    expect(page.locator("#ExternalID-said")).to_contain_text("is in the bin, as volume r1")
    press(page, "Register")
    press(page, "Register now")
    expect(page.get_by_label("Secrets", exact=True)).to_be_focused()
    expect(page.locator("#Secrets-said")).to_contain_text(re.compile("box below this field.*“Restore” in the bin$"))
    page.get_by_role("link", name="Restore r1 instead").click()
    press(page, "Restore")
    submit(page, {"Volume ID": " r1-old "})
    expect(page.get_by_role("heading", level=1)).to_have_text("r1-old")
    after = registry.read("r1-old")
    assert [after[name] for name in settings] == [before[name] for name in settings]
    assert registry.secrets("r1-old") == {"password": "abc"}

    page.goto("#/volumes/default/r1")
    expect(card(page, "Under another ID").get_by_role("link")).to_have_text("r1-old")
    expect(page.get_by_role("main")).not_to_contain_text("volstore volume restore")


@pytest.mark.parametrize(("ids", "disk"), [(["diskless"], ""), (["twin-1", "twin-2"], "shared")])
def test_no_advice_leads_to_the_bin_if_the_volume_cant_come_back_from_there(page, registry, ids, disk):
    registry.register(*ids, ExternalID=disk)
    registry.open(page, f"#/register/default/{ids[0]}")
    expect(page.locator(".head p")).to_have_text("Its plugin and its disk never change.")
    registry.deregister(ids[0])
    assert registry.client.get("/v1/volumes/kept", volume_id=ids[0]) == []


def test_a_deregister_says_if_the_bin_wont_keep_the_volume(page, registry):
    registry.register("unkept", ExternalID="")
    registry.open(page, "#/volumes/default/unkept")
    press(page, "Deregister")
    expect(page.get_by_role("dialog")).to_contain_text("the bin keeps neither its settings nor its secrets")
