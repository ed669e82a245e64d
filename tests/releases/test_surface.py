"""What the last release offered is still there, unless the changelog has its upgrade step: command lines, settings,
routes, metrics and Python names. The kinds of commands of all releases are there, because their logs must open."""

import json
from functools import reduce

import pytest

from tests.process.builds import LAST_RELEASE, RELEASES
from tests.releases import surface, trees

RECORDED = {one: json.loads((trees.RECORDS / one / "surface.json").read_text()) for one in trees.RELEASES}

pytestmark = pytest.mark.xdist_group("surface")


@pytest.fixture(scope="module")
def offered(tmp_path_factory):
    return surface.of(trees.HERE, tmp_path_factory.mktemp("surface"), RECORDED[LAST_RELEASE]["python"])


@pytest.mark.parametrize("release", trees.RELEASES)
def test_the_commands_in_the_logs_of_each_release_are_still_known(release, offered):
    assert RECORDED[release]["log"]
    # A command that wraps others, such as a condition, may also wrap the commands that no release has had.
    new = [layout for tag, layout in offered["log"].items() if tag not in RECORDED[LAST_RELEASE]["log"]]
    log = {
        tag: reduce(lambda text, added: text.replace(f"{added} | ", "").replace(f" | {added}", ""), new, layout)
        for tag, layout in offered["log"].items()
    }
    assert list(surface.breaks(RECORDED[release]["log"], log, "log")) == []


@pytest.mark.parametrize("part", ["commands", "settings", "routes", "metrics", "python"])
def test_what_the_last_release_offered_is_there_or_has_an_upgrade_step(part, offered):
    assert RECORDED[LAST_RELEASE][part]
    steps = (trees.HERE / "CHANGELOG.md").read_text().partition(f"\n## {RELEASES[-1].version}\n")[0]
    found = surface.breaks(RECORDED[LAST_RELEASE][part], offered[part], part)
    found = [text for text in found if not surface.is_named_in(steps, text)]
    assert not found, "\n".join(sorted(found))


@pytest.mark.parametrize(
    ("loss", "is_named"),
    [
        ("python / cluster.journal: gone", True),
        ("python / cluster.api / journal: gone", False),
        ("commands / volstore volume move / flags / --wait: gone", True),
        ("commands / volstore volume mount / flags / --wait: gone", False),
        ("commands / volstore volume move / flags / --wai: gone", False),
    ],
)
def test_only_the_whole_name_of_a_loss_excuses_it(loss, is_named):
    assert surface.is_named_in("`cluster.journal` and `volume move --wait` are gone, unlike --wai", loss) == is_named


def test_the_schemas_of_the_openapi_document_keep_their_names(tmp_path):
    def fields(tree, name):
        with trees.server(tree, tmp_path / name) as server:
            schemas = server.ask("GET", "/v1/openapi.json")[1]["components"]["schemas"]
        return {f"{name}.{field}" for name, schema in schemas.items() for field in schema.get("properties", ())}

    released = fields(trees.check_out(LAST_RELEASE, tmp_path / "tree", "volstore", "cluster"), "released")
    assert "WorkView.Attachments" in released
    steps = (trees.HERE / "CHANGELOG.md").read_text().partition(f"\n## {RELEASES[-1].version}\n")[0]
    present = fields(trees.HERE, "present")
    assert {name for name in present if name.count(".") > 1} == set(), "give each view a name of its own"
    gone = [name.rpartition(".") for name in released - present]
    assert [
        (schema, field) for schema, _, field in gone if f"`{schema}`" not in steps and f"`{field}`" not in steps
    ] == []


def function(*parameters):
    return {"parameters": [[name, kind, optional] for name, kind, optional in parameters]}


A, B = ("a", "POSITIONAL_OR_KEYWORD", False), ("b", "POSITIONAL_OR_KEYWORD", True)


@pytest.mark.parametrize(
    ("narrow", "wide"),
    [
        ({}, {"--flag": {}}),
        ({"answer": ["ID"]}, {"answer": ["ID", "Name"]}),
        ({"choices": ["a"]}, {"choices": ["a", "b"]}),
        ({"choices": ["a"]}, {"choices": []}),
        ({"required": ["name"]}, {"required": []}),
        ({"repeats": False}, {"repeats": True}),
        ({"fewest arguments": 1}, {"fewest arguments": 0}),
        ({"most arguments": 1}, {"most arguments": 2}),
        (function(A), function(A, B)),
        (function(A, ("b", "POSITIONAL_OR_KEYWORD", False)), function(A, B)),
        (function(A, ("b", "KEYWORD_ONLY", True)), function(A, B)),
    ],
)
def test_an_offer_may_widen_and_not_narrow(narrow, wide):
    assert list(surface.breaks(narrow, wide, "")) == []
    assert len(list(surface.breaks(wide, narrow, ""))) == 1
