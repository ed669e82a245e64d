"""`volstore acl` and `volstore namespace` against volstore's own server, with access control on."""

import asyncio
import json
import os
import re
from datetime import datetime
from pathlib import Path

import pytest

from tests.cli.acl.helpers import RULES, management, registry, shown
from tests.cli.conftest import Cli, read, write
from tests.cli.operator.helpers import files, mode
from tests.registry.http.registry import InProcessRegistry
from tests.saved import SAVED
from volstore.client import Unreachable
from volstore.client.over_http_client import OverHttpClient

__all__ = ["management", "registry"]

NO_ACCESSOR = "00000000-0000-0000-0000-000000000000"


async def test_a_secret_file_is_written_on_success_and_never_over_another(
    registry: InProcessRegistry, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    await asyncio.to_thread(Path("link").symlink_to, "nowhere")
    for unusable in ("link", "no-folder/token"):
        assert (await cli("acl", "bootstrap", "-secret-file", unusable)).code == 1
    first = await cli("acl", "bootstrap", "-secret-file", "token")
    secret = read("token")
    assert (first.code, secret.strip() in first.stdout + first.stderr) == (0, False)
    assert mode("token") == 0o600
    for name in ("token", "other"):
        assert (await cli("acl", "bootstrap", "-secret-file", name)).code == 1
    assert (read("token"), "other" in files()) == (secret, False)
    monkeypatch.setenv("VOLSTORE_TOKEN", secret.strip())
    assert (await cli("acl", "token", "create", "-type=management", "-secret-file", "other")).code == 0
    assert (await cli("acl", "token", "self", "-token", read("other").strip())).code == 0


async def test_a_secret_that_its_file_does_not_take_is_shown(
    registry: InProcessRegistry, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    def full(descriptor: int) -> None:
        raise OSError(28, "No space left on device")

    monkeypatch.setattr("os.fsync", full)
    result = await cli("acl", "bootstrap", "-secret-file", "token", "-t", "{{.AccessorID}}")
    assert (result.code, "No space left" in result.stderr, "token" in files()) == (1, True, False)
    assert (await cli("acl", "token", "self", "-token", shown(result.stdout)["Secret ID"])).code == 0


async def test_a_new_token_whose_secret_got_lost_is_a_failure_and_writes_no_file(management, cli, monkeypatch):
    send, lost = OverHttpClient.send, []

    async def loses_the_first_answer(self, server, request):
        answer = await send(self, server, request)
        if request.method == "PUT" and not lost:
            lost.append(answer.json)
            raise Unreachable("the server has died")
        return answer

    monkeypatch.setattr(OverHttpClient, "send", loses_the_first_answer)
    address = os.environ["VOLSTORE_ADDR"]
    both = f"--address={address},{address.replace('127.0.0.1', 'localhost')}"
    result = await cli("acl", "token", "create", both, "-type=management", "-secret-file", "other")
    assert (result.code, "other" in files()) == (1, False)
    cure = re.search(r"`volstore (.*?)`", result.stderr)[1].split()
    assert (cure[-1], (await cli(*cure)).code) == (lost[0]["AccessorID"], 0)


async def test_commands_write_when_the_servers_have_no_room_for_keys(management, cli, monkeypatch):
    monkeypatch.setattr("volstore.registry.core.store.outcomes.CAPACITY", 0)
    assert (await cli("namespace", "apply", "prod")).code == 0
    assert "prod" in (await cli("namespace", "list")).stdout


async def test_what_a_server_ignores_is_printed_as_a_warning(management: str, cli: Cli) -> None:
    result = await cli("operator", "api", "status/leader?probe=1")
    assert (result.code, result.stderr) == (
        0,
        'Warning: the query parameter "probe" means nothing here, and is ignored\n',
    )


async def test_bootstrap_shows_the_token_once_and_again_only_with_the_reset_file(
    registry: InProcessRegistry, cli: Cli
) -> None:
    first = await cli("acl", "bootstrap")
    token = shown(first.stdout)
    assert (first.code, token["Name"], token["Type"], token["Global"], token["Policies"]) == (
        0,
        "Bootstrap Token",
        "management",
        "true",
        "n/a",
    )
    again = await cli("acl", "bootstrap")
    refused = re.fullmatch(
        r"Error bootstrapping: ACL bootstrap already done \(reset index: (\d+)\) \(400\)\n", again.stderr
    )
    assert again.code == 1
    assert refused is not None, again.stderr
    write("acl-bootstrap-reset", f"{refused[1]}\n")
    second = shown((await cli("acl", "bootstrap")).stdout)
    assert second["Secret ID"] != token["Secret ID"]
    assert (await cli("acl", "bootstrap")).code == 1  # the file allows it once


async def test_a_policy_and_its_token_go_through_their_lives(
    management: str, cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    write("read.hcl", RULES)
    applied = await cli("acl", "policy", "apply", "-description", "to look", "readers", "read.hcl")
    assert (applied.code, applied.stdout) == (0, 'Successfully wrote "readers" ACL policy!\n')
    assert (await cli("acl", "policy", "apply", "readers", "read.hcl")).code == 0  # The description stays.
    assert (await cli("acl", "policy", "list")).stdout == "Name     Description\nreaders  to look\n"
    info = await cli("acl", "policy", "info", "readers")
    assert "Name        = readers\nDescription = to look\n" in info.stdout
    assert info.stdout.endswith(f"\nRules\n\n{RULES}")

    created = shown((await cli("acl", "token", "create", "-name", "ops", "-policy", "readers", "-ttl", "8h")).stdout)
    assert (created["Name"], created["Type"], created["Policies"]) == ("ops", "client", "readers")
    assert created["Expiration Time"] > created["Create Time"]
    listed = (await cli("acl", "token", "list")).stdout.splitlines()
    assert {line.split("  ")[0] for line in listed[1:]} == {"Bootstrap Token", "ops"}
    end = f"{datetime.fromisoformat(created['Expiration Time']).astimezone():%Y-%m-%d %H:%M:%S}"
    assert {line.rpartition("  ")[2] for line in listed} == {"Expires", "never", end}
    assert created["Secret ID"] not in (await cli("acl", "token", "info", created["Accessor ID"])).stdout

    changed = shown((await cli("acl", "token", "update", "-name", "new", created["Accessor ID"])).stdout)
    assert (changed["Name"], changed["Policies"], "Secret ID" in changed) == ("new", "readers", False)

    with monkeypatch.context() as patch:
        patch.setenv("VOLSTORE_TOKEN", created["Secret ID"])
        assert shown((await cli("acl", "token", "self")).stdout)["Name"] == "new"
        assert (await cli("volume", "status")).code == 0
        assert (await cli("acl", "token", "list")).stderr == (
            "Error listing ACL tokens: Permission denied: this takes a management token (403)\n"
        )

    gone = await cli("acl", "token", "delete", created["Accessor ID"])
    assert gone.stdout == f"Token {created['Accessor ID']} successfully deleted\n"
    assert (await cli("acl", "policy", "delete", "readers")).stdout == "Successfully deleted readers policy!\n"
    assert (await cli("acl", "policy", "list")).stderr == "No policies found\n"
    with monkeypatch.context() as patch:
        patch.setenv("VOLSTORE_TOKEN", created["Secret ID"])
        assert "ACL token not found" in (await cli("volume", "status")).stderr


async def test_a_token_is_found_by_the_beginning_of_its_accessor(management: str, cli: Cli) -> None:
    made = json.loads((await cli("acl", "token", "create", "-type=management", "-name=one", "-json")).stdout)
    accessor = made["AccessorID"]
    shown_as = json.loads((await cli("acl", "token", "info", "-json", accessor[:8])).stdout)
    assert shown_as["AccessorID"] == accessor
    changed = json.loads((await cli("acl", "token", "update", "-name=two", "-json", accessor[:8])).stdout)
    assert (changed["AccessorID"], changed["Name"]) == (accessor, "two")
    unknown = await cli("acl", "token", "info", "zzzz")
    assert (unknown.code, "404" in unknown.stderr) == (1, True)
    deleted = await cli("acl", "token", "delete", accessor[:8])
    assert (deleted.code, deleted.stdout) == (0, f"Token {accessor} successfully deleted\n")


async def test_rules_come_from_stdin_too_and_bad_ones_are_told_in_one_line(management: str, cli: Cli) -> None:
    assert (await cli("acl", "policy", "apply", "p", "-", stdin=RULES.encode())).code == 0
    refused = await cli("acl", "policy", "apply", "p", "-", stdin=b'plugin { policy = "scale" }')
    assert (refused.code, refused.stdout, refused.stderr.count("\n")) == (1, "", 1)
    assert 'stdin:1:10: "scale" is no policy of plugin; Allowed are deny, list, read, write' in refused.stderr
    assert (await cli("acl", "policy", "apply", "p", "none.hcl")).stderr == (
        "Failed to read none.hcl: No such file or directory\n"
    )


@pytest.mark.parametrize(
    ("arguments", "error"),
    [
        (("acl", "policy", "info", "none"), "Error fetching info on ACL policy: ACL policy not found (404)"),
        (("acl", "token", "info", NO_ACCESSOR), "Error fetching token: ACL token not found (404)"),
        (("acl", "token", "update", NO_ACCESSOR), "Error updating token: ACL token not found (404)"),
        (
            ("acl", "token", "delete", NO_ACCESSOR),
            f"Error deleting token: Cannot delete nonexistent tokens: {NO_ACCESSOR} (400)",
        ),
        (
            ("acl", "token", "create"),
            "Error creating token: token 0 invalid: 1 error occurred: * client token missing policies or roles (400)",
        ),
        (("namespace", "inspect", "none"), "Error querying namespace: Namespace not found (404)"),
        (("namespace", "delete", "none"), "Error deleting namespace: namespace not found: none (404)"),
        (
            ("namespace", "delete", "default"),
            "Error deleting namespace: validation: can not delete default namespace (400)",
        ),
    ],
)
async def test_input_that_is_not_there_or_not_right_is_said_in_one_line(
    management: str, cli: Cli, arguments: tuple[str, ...], error: str
) -> None:
    result = await cli(*arguments)
    assert (result.code, result.stdout, result.stderr) == (1, "", error + "\n")


async def test_a_namespace_goes_through_its_life(management: str, cli: Cli) -> None:
    applied = await cli("namespace", "apply", "-description", "for the web", "web")
    assert applied.stdout == 'Successfully applied namespace "web"!\n'
    assert (await cli("namespace", "apply", "web")).code == 0  # without a description: the old one stays
    listed = await cli("namespace", "list")
    assert [line.split() for line in listed.stdout.splitlines()[1:]] == [
        ["default", "<none>"],
        ["web", "for", "the", "web"],
    ]
    assert json.loads((await cli("namespace", "inspect", "web")).stdout)["Description"] == "for the web"
    assert (await cli("volume", "init")).code == 0
    assert (await cli("volume", "register", "-namespace", "web", "volume.hcl")).code == 0
    refused = await cli("namespace", "delete", "web")
    assert (
        refused.code,
        "namespace web has volumes associated with it, database-disk among them" in refused.stderr,
    ) == (1, True)
    assert (await cli("volume", "deregister", "-namespace", "web", "database-disk")).code == 0
    assert (await cli("namespace", "delete", "web")).stdout == 'Successfully deleted namespace "web"!\n'
    assert "web" not in (await cli("namespace", "list")).stdout


async def test_a_role_is_made_given_changed_and_removed_by_its_name_or_id(management: str, cli: Cli) -> None:
    assert (await cli("acl", "policy", "apply", "readers", "-", stdin=RULES.encode())).code == 0
    made = await cli("acl", "role", "create", "team", "-description", "d", "-policy", "readers")
    assert (made.code, shown(made.stdout)["Policies"]) == (0, "readers")
    token = shown((await cli("acl", "token", "create", "-role", "team", "-ttl", "90m")).stdout)
    assert token["Roles"] == "team"
    renamed = await cli("acl", "token", "update", token["Accessor ID"][:8], "-name", "x")
    assert (shown(renamed.stdout)["Name"], shown(renamed.stdout)["Roles"]) == ("x", "team")
    assert shown((await cli("acl", "role", "update", "team", "-name", "crew")).stdout)["Description"] == "d"
    listed = (await cli("acl", "role", "list")).stdout
    assert re.search(r"crew +d +readers", listed)
    id = shown(made.stdout)["ID"]
    assert shown((await cli("acl", "role", "info", id[:8])).stdout)["Name"] == "crew"
    assert (await cli("acl", "role", "delete", id)).stdout == f"Successfully deleted {id} role!\n"
    gone = await cli("acl", "role", "info", "crew")
    assert (gone.code, gone.stderr) == (1, "Error reading ACL role: ACL role not found (404)\n")


async def test_a_token_for_a_node_lasts_an_hour(management: str, cli: Cli) -> None:
    made = json.loads((await cli("acl", "token", "create", "-node", "n1", "-json")).stdout)
    assert (made["NodeID"], made["ExpirationTTL"], made["Policies"]) == ("n1", "1h0m0s", None)


async def test_the_operators_own_secret_bootstraps(registry: InProcessRegistry, cli: Cli) -> None:
    secret = "2b778dd9-f5f1-6f29-b4b4-9a5fa948757a"
    made = await cli("acl", "bootstrap", "-", stdin=f"{secret}\n".encode())
    assert shown(made.stdout)["Secret ID"] == secret


async def test_why_names_the_rule_and_exits_with_one_where_it_is_denied(management: str, cli: Cli) -> None:
    await cli("acl", "policy", "apply", "readers", "-", stdin=RULES.encode())
    accessor = shown((await cli("acl", "token", "create", "-policy", "readers")).stdout)["Accessor ID"]
    allowed = await cli("acl", "why", accessor[:8], "csi-read-volume")
    assert (allowed.code, allowed.stdout.splitlines()[:2]) == (
        0,
        ['Allowed: csi-read-volume in namespace "default"', '  policy readers grants it: namespace "default"'],
    )
    denied = await cli("acl", "why", accessor, "csi-mount-volume")
    assert denied.code == 1
    assert "Needed besides, to claim and to detach: plugin:read, denied" in denied.stdout
    assert (await cli("acl", "why", "self", "operator:write")).stdout == (
        "Allowed: operator:write\n  a management token may do everything\n"
    )


async def test_a_policy_is_the_same_however_it_was_saved(management: str, cli: Cli) -> None:
    for save in SAVED.values():
        assert (await cli("acl", "policy", "apply", "p", "-", stdin=save(f"# readers\n{RULES}"))).code == 0
        assert json.loads((await cli("acl", "policy", "info", "-json", "p")).stdout)["Rules"] == f"# readers\n{RULES}"


async def test_the_api_drops_a_byte_order_mark_before_rules(management: str, cli: Cli) -> None:
    for rules, code in ((f"\ufeff{RULES}", 0), ("\ufeff", 1)):
        body = json.dumps({"Name": "p", "Rules": rules})
        assert (await cli("operator", "api", "-d", body, "/v1/acl/policy/p")).code == code
        assert json.loads((await cli("acl", "policy", "info", "-json", "p")).stdout)["Rules"] == RULES


@pytest.mark.parametrize(
    ("text", "cause"),
    [
        ("", "stdin has no rules"),
        ("\ufeff\r\n", "stdin has no rules"),
        ("# later\n", "it has no rules"),
        ("plugin { policy = \u201cread\u201d }", "\u201c is a curly quote"),
        ("plugin:\n  policy: read\n", "YAML is not read"),
    ],
)
async def test_a_file_without_readable_rules_leaves_the_policy(
    text: str, cause: str, management: str, cli: Cli
) -> None:
    await cli("acl", "policy", "apply", "p", "-", stdin=RULES.encode())
    refused = await cli("acl", "policy", "apply", "p", "-", stdin=text.encode())
    assert refused.code == 1
    assert cause in refused.stderr
    assert json.loads((await cli("acl", "policy", "info", "-json", "p")).stdout)["Rules"] == RULES
