"""Nothing that a release offered is gone: kinds of commands, command lines, settings, routes, metrics, Python names."""

import json
from collections import defaultdict

import pytest

from tests.process.builds import LAST_RELEASE, OLDER_RELEASES
from tests.releases import surface, trees

RECORDED = {one: json.loads((trees.RECORDS / one / "surface.json").read_text()) for one in trees.RELEASES}

EXCUSED = {
    "a31797f": (
        # The next release had replaced these, and they can't be both.
        "python / volstore.client / Client / members / request / awaited:",
        "python / volstore.metrics / Figures: the parameter",
        # `closings` switched safeguards off for the simulator. `keys` has its position.
        "python / cluster.options / Options / members / closings:",
        "python / cluster.options / Options: the parameter closings ",
        "python / cluster.options / Options: the parameter keys ",
        # Only `Journal.open` calls this constructor.
        "python / cluster.journal / Journal: the ",
        # It passes these on to its base class.
        "python / cluster.transport / Transport: the parameter",
    ),
}
"""The beginnings of differences that are known, by release."""

pytestmark = pytest.mark.xdist_group("surface")


@pytest.fixture(scope="module")
def offered(tmp_path_factory):
    names = defaultdict(list)
    for recorded in RECORDED.values():
        for module, known in recorded["python"].items():
            names[module] += known
    return surface.of(trees.HERE, tmp_path_factory.mktemp("surface"), names)


@pytest.mark.parametrize("part", ["log", "commands", "settings", "routes", "metrics", "python"])
@pytest.mark.parametrize("release", trees.RELEASES)
def test_all_that_a_release_offered_is_there(release, part, offered):
    assert RECORDED[release][part]
    found = surface.breaks(RECORDED[release][part], offered[part], part)
    found = [text for text in found if not text.startswith(EXCUSED.get(release, ()))]
    assert not found, "\n".join(sorted(found))


@pytest.mark.parametrize("release", sorted({OLDER_RELEASES[-1], LAST_RELEASE}))
def test_the_schemas_of_the_openapi_document_keep_their_names(release, tmp_path):
    def fields(tree, name):
        with trees.server(tree, tmp_path / name) as server:
            schemas = server.ask("GET", "/v1/openapi.json")[1]["components"]["schemas"]
        return {f"{name}.{field}" for name, schema in schemas.items() for field in schema.get("properties", ())}

    released = fields(trees.check_out(release, tmp_path / "tree", "volstore", "cluster"), "released")
    assert "WorkView.Attachments" in released
    assert released - fields(trees.HERE, "present") == set()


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
