"""`volstore class`, and the files that it reads."""

import json
import re

import pytest

from tests.cli.conftest import read, write

FULL = """\
class "fast" {
  plugin_id = "dir"
  max_size  = "2GiB"
  owner     = 999
  mode      = 0750
  secrets { key = "hush" }
  mount_options { mount_flags = ["password=hush"] }
  topology_request { required { topology { segments { zone = "a" } } } }
  snapshot_schedule { every = "6h", keep = "7d" }
}
"""


@pytest.fixture
async def registry(registries, monkeypatch):
    made, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    return made


async def test_a_class_is_applied_shown_copied_and_deleted(cli, registry):
    applied = await cli("class", "apply", "-", stdin=FULL.encode())
    assert (applied.code, applied.stdout) == (0, 'Successfully applied class "fast"!\n')
    assert 'no node runs plugin "dir" yet' in applied.stderr
    row = registry.state.classes.get("fast")
    assert (row.owner, row.mode, row.max_size, row.secrets) == ("999", "0750", 2 << 30, {"key": "hush"})
    shown = (await cli("class", "status", "fast")).stdout + (await cli("class", "list")).stdout
    assert "every 6h, kept for 7d" in shown
    assert "zone=a" in shown
    assert "hush" not in shown
    for arguments in (("status", "fast"), ("list",)):
        answer = (await cli("class", *arguments, "--json")).stdout
        assert (await cli("class", "apply", "-", stdin=answer.encode())).code == 0
        assert registry.state.classes.get("fast") == row
    assert (await cli("class", "delete", "fast")).code == 0
    assert "No classes" in (await cli("class", "list")).stderr


async def test_both_examples_are_one_class_and_the_commented_lines_are_valid(cli, registry):
    for arguments in ((), ("--json",)):
        assert (await cli("class", "init", *arguments)).code == 0
    await cli("class", "apply", "class.hcl")
    row = registry.state.classes.get("fast")
    assert (await cli("class", "apply", "class.json")).code == 0
    assert registry.state.classes.get("fast") == row
    write("all.hcl", re.sub(r"(?m)^  # (?=[a-z_]+ +[={]|  |})", "  ", read("class.hcl")))
    assert (await cli("class", "apply", "all.hcl")).code == 0
    row = registry.state.classes.get("fast")
    assert (row.prefix, row.group, row.namespaces, bool(row.schedule)) == ("fast-", "999", ("prod", "team-*"), True)


@pytest.mark.parametrize(
    ("text", "fault"),
    [
        ("", "there is no class in it"),
        ('plugin_id = "p"', "stdin:1:1: plugin_id belongs inside a block"),
        ('clas "a" {}', "did you mean class?"),
        ('class { plugin_id = "p" }', "expected a block with a name"),
        ('class "a" {}', "needs a plugin"),
        ('class "a" {\n plugin = "p" }', "stdin:2:2: unexpected key plugin"),
        ('class "a" { max_size = "big" }', "is not a size"),
        ('class "a" { snapshot_schedule { every = 6 } }', "is not a duration"),
        ('class "a" { delete_on_remove = "yes" }', "must be true or false"),
        ('class "a" { plugin_id = "p", namespaces = [] }', "would serve no namespace"),
        ('class "a" { plugin_id = "p" }\nclass "a" { plugin_id = "q" }', "is there twice"),
        ('class "a" { plugin_id = "p", mode = "rwx" }', "invalid mode"),
        ("[1]", "must be an object"),
        ('{"Name": 1}', "missing class name"),
    ],
)
async def test_a_bad_file_is_refused_with_its_fault(cli, registry, text, fault):
    result = await cli("class", "apply", "-", stdin=text.encode())
    assert (result.code, fault in result.stderr) == (1, True), result.stderr
    assert not registry.state.classes


@pytest.mark.parametrize(
    "line",
    [
        'failover = "automatic"',
        'backup_pause = "30s"',
        'backup_pause = "never"',
        'snapshot_schedule { every = "6h", keep = "168h" }',
    ],
)
async def test_a_person_is_asked_before_a_class_loses_a_safeguard(cli, registry, monkeypatch, line):
    write("full.hcl", f'class "a" {{\n plugin_id = "p"\n {line}\n}}')
    write("bare.hcl", 'class "a" { plugin_id = "p" }')
    assert (await cli("class", "apply", "full.hcl")).code == 0
    row = registry.state.classes.get("a")
    refused = await cli("class", "apply", "bare.hcl", stdin=b"y\n")
    assert (refused.code, "give --yes" in refused.stderr, registry.state.classes.get("a")) == (1, True, row)
    monkeypatch.setattr("volstore.terminal.questions.has_terminal", lambda: True)
    declined = await cli("class", "apply", "bare.hcl", stdin=b"n\n")
    assert (declined.code, f"loses {line}, " in declined.stderr, registry.state.classes.get("a")) == (1, True, row)
    assert (await cli("class", "apply", "--yes", "bare.hcl")).code == 0
    assert registry.state.classes.get("a") != row


@pytest.mark.parametrize(
    ("first", "then", "bin", "is_protected"),
    [
        ("", "", "24h0m0s", False),
        ('keep_deleted = "0"', "", "", False),
        ('keep_deleted = "7d", protected = true', "", "168h0m0s", True),
        ('keep_deleted = "7d", protected = true', 'keep_deleted = "0", protected = false', "", False),
    ],
)
async def test_a_new_class_has_a_bin_and_only_a_file_that_says_so_drops_it(
    cli, registry, first, then, bin, is_protected
):
    for lines in (first, then):
        applied = await cli("class", "apply", "-", stdin=f'class "a" {{ plugin_id = "p"\n {lines} }}'.encode())
        assert applied.code == 0, applied.stderr
    shown = json.loads((await cli("class", "status", "--json", "a")).stdout)
    assert (shown["KeepDeleted"], shown["Protected"]) == (bin, is_protected)


async def test_a_safeguard_that_is_switched_off_in_the_file_needs_no_warning(cli, registry):
    said = []
    for lines in (
        'keep_deleted = "1h", protected = true, secrets { k = "v" }',
        'keep_deleted = "0s", protected = false',
    ):
        applied = await cli("class", "apply", "--yes", "-", stdin=f'class "a" {{ plugin_id = "p", {lines} }}'.encode())
        assert applied.code == 0
        said += re.findall("loses (.*), which", applied.stderr)
    assert said == ["its secrets (k)"]
