"""No option loses a value in silence, and a wrong option never looks like a plan with changes."""

import pytest

from tests.cli.conftest import write
from tests.cli.volumes.helpers import block
from volstore.registry.api.volumes import body
from volstore.registry.http.json.schema import SchemaError


@pytest.fixture
async def labelled(registries, cli, monkeypatch):
    monkeypatch.setenv("VOLSTORE_ADDR", (await registries())[1])
    labels = {"both": 'a = "1", "cost-centre" = "0420"', "first": 'a = "1"', "last": '"cost-centre" = "0420"'}
    write("v.hcl", "".join(block(id, f"meta {{ {text} }}") for id, text in labels.items()))
    assert (await cli("volume", "register", "v.hcl")).code == 0


async def test_two_filters_both_count(labelled, cli):
    filters = "--filter", 'Meta.a == "1" or ID == "none"', '-filter=Meta["cost-centre"] == "0420"'
    assert (await cli("volume", "status", *filters, "-t", "{{range .}}{{.ID}} {{end}}")).stdout.split() == ["both"]


async def test_another_option_takes_one_value(labelled, cli):
    refused = await cli("volume", "status", "--namespace=a", "-namespace", "b")
    assert (refused.code, "--namespace is given twice" in refused.stderr) == (2, True)
    assert "--prune is given twice" in (await cli("volume", "apply", "--prune", "-prune=false", ".")).stderr
    assert (await cli("volume", "status", "--namespace=default", "--namespace=default")).code == 0


@pytest.mark.parametrize(
    "words", ["volume apply --prnue .", "volume aply --dry-run .", "class apply -dry-run", "volume apply --dryrun ."]
)
async def test_a_wrong_option_does_not_exit_like_a_plan(cli, words):
    assert (await cli(*words.split())).code == 1


@pytest.mark.parametrize(
    ("wrong", "cure"),
    [('Meta.cost-centre == "0420"', 'Meta["cost-centre"] == "0420"'), ("a=1", 'Meta["a"] == "1"')],
)
async def test_a_filters_error_shows_a_form_that_works(labelled, cli, wrong, cure):
    assert f"write a test like {cure} or" in (await cli("volume", "status", "--filter", wrong)).stderr
    assert "both" in (await cli("volume", "status", "--filter", cure)).stdout


async def test_an_unknown_field_is_told_where_the_labels_are(labelled, cli):
    assert 'write a test like Meta["' in (await cli("volume", "status", "--filter", 'owner == "shop"')).stderr
    with pytest.raises(SchemaError, match=r"expected one of: .* Meta, "):
        body.VOLUME.read({"ID": "v", "Labels": {"a": "1"}})
