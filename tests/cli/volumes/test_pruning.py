"""`volstore volume apply --prune` removes what it planned within the scope that it was given, and nothing else."""

import subprocess
from pathlib import Path

import pytest

from tests.cli.conftest import write
from tests.cli.volumes.helpers import block, meanwhile
from tests.registry.core.machine import allocation
from volstore.registry.core.claims.allocation_commands import PutAllocationsAnywhere
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.facts.commands import SetFacts

ALL = {"default/a", "default/b", "prod/c", "prod/d"}


def folder(path):
    Path(path).mkdir(parents=True)


def remove(*paths):
    for path in paths:
        Path(path).unlink()


def rename(old, new):
    Path(old).rename(new)


def git(*words):
    subprocess.run(["git", "-C", "git", "-c", "user.name=t", "-c", "user.email=t@t.example", *words], check=True)


@pytest.fixture
async def registry(registries, cli, monkeypatch):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    await cli("namespace", "apply", "prod")
    for name in ("git/default", "git/prod/sub", "empty"):
        folder(name)
    write("git/default/a.hcl", block("a", 'namespace = "default"', 'meta { owner = "shop" }'))
    write("git/default/b.hcl", block("b", 'namespace = "default"'))
    write("git/prod/c.hcl", block("c", 'namespace = "prod"'))
    write("git/prod/sub/d.hcl", block("d", 'namespace = "prod"'))
    assert (await cli("volume", "apply", "git")).code == 0
    return registry


@pytest.fixture
def prune(registry, cli):
    """Gives the command's result, and the volumes that are gone."""

    async def run(*words):
        result = await cli("volume", "apply", "--prune", *words)
        return result, ALL - {f"{row.namespace}/{row.id}" for row in registry.state.newest_volumes()}

    return run


async def test_it_asks_and_keeps_to_its_namespace(prune):
    remove("git/default/b.hcl", "git/prod/c.hcl")
    asked, gone = await prune("--namespace=prod", "git")
    assert (asked.code, asked.stdout, gone) == (1, "- prod/c\n", set())
    assert asked.stderr.endswith("give --yes\n")
    done, gone = await prune("--namespace=prod", "--yes", "git")
    assert (done.stdout, gone) == ("- prod/c\n1 deregistered, 2 unchanged\n", {"prod/c"})


@pytest.mark.parametrize("words", ["--namespace=* git", "--namespace=prod git", "--namespace=prod git/prod"])
async def test_it_removes_the_last_volumes_of_a_namespace(prune, words):
    remove("git/prod/c.hcl", "git/prod/sub/d.hcl")
    done, gone = await prune("--yes", *words.split())
    assert (done.code, gone) == (0, {"prod/c", "prod/d"})


@pytest.mark.parametrize(
    ("words", "why"),
    [
        ("git", "give --namespace=NAME"),
        ("--namespace= git", "give --namespace=NAME"),
        ("--namespace=prod git/prod/c.hcl", "is no folder"),
        ("--namespace=prdo git", "not found"),
        ("--namespace=prod -", "is no folder"),
        ("--namespace=prod gti", "is no folder"),
        ("--namespace=prod empty", "there are no .hcl or .json files"),
        ("--namespace=* empty", "there are no .hcl or .json files"),
        ("--namespace=prod git/default", "git/prod was given only in part or not at all"),
        ("--namespace=* git/default", "git/prod was given only in part or not at all"),
        ("--namespace=prod git/prod/sub", "git/prod was given only in part or not at all"),
        ("--namespace=prod --filter= git", "--filter is empty"),
        ("--namespace=prod --filter=Owner==x git", "Owner"),
    ],
)
async def test_a_slip_removes_nothing(prune, monkeypatch, words, why):
    monkeypatch.setenv("VOLSTORE_NAMESPACE", "prod")
    refused, gone = await prune("--yes", *words.split())
    assert (refused.code, why in refused.stderr, gone) == (1, True, set()), refused


async def test_a_filter_limits_it_to_volumes_with_a_label(prune, cli):
    remove("git/default/a.hcl", "git/default/b.hcl")
    write("git/default/e.hcl", block("e", 'namespace = "default"', 'meta { owner = "shop" }'))
    done, gone = await prune("--namespace=*", "--yes", "--filter", 'Meta.owner == "shop"', "git/default")
    assert (done.code, gone) == (0, {"default/a"})
    assert "needs --prune" in (await cli("volume", "apply", "--filter=x", "git")).stderr


async def test_only_pruning_removes_labels_that_a_file_leaves_out(prune, cli, registry):
    write("git/default/a.hcl", block("a", 'namespace = "default"'))
    assert "it keeps its meta" in (await cli("volume", "apply", "git")).stderr
    assert (await prune("--namespace=prod", "git"))[0].stdout == "4 unchanged\n"
    await prune("--namespace=default", "git")
    assert registry.state.volume("default", "a").meta == {}


@pytest.mark.parametrize(
    ("command", "why"),
    [
        (ClaimVolume("default", "b", "a1", WRITE), "in use"),
        (SetFacts("default", "b", {"protected": "true"}), "protected"),
    ],
)
@pytest.mark.parametrize("flag", ["--dry-run", "--yes"])
async def test_a_removal_that_would_be_refused_stops_all(prune, registry, command, why, flag):
    registry.apply(PutAllocationsAnywhere((allocation(node_id="d5000001-0000-4000-8000-000000000001"),)))
    assert registry.apply(command).status == 200
    remove("git/default/a.hcl", "git/default/b.hcl")
    refused, gone = await prune("--namespace=default", flag, "git")
    assert (refused.code, why in refused.stderr, gone) == (1, True, set())


@pytest.mark.parametrize("name", ["b.hcl", "common"])
@pytest.mark.parametrize(
    ("target", "why"), [("nowhere", "doesn't exist"), ("/usr", "is outside"), (None, "doesn't exist")]
)
async def test_a_link_that_is_not_followed_fails_the_plan(prune, cli, name, target, why):
    remove("git/default/b.hcl")
    Path("git", name).symlink_to(target or name)  # noqa: ASYNC240
    refused, gone = await prune("--namespace=*", "--yes", "git")
    assert (refused.code, f"git/{name}: it is a link" in refused.stderr, why in refused.stderr, gone) == (
        1,
        True,
        True,
        set(),
    )
    assert (await cli("volume", "apply", "--dry-run", "git")).code == 1


@pytest.mark.parametrize("name", ["b.hlc", "all", ".b.hcl", "b.hcl.txt", "b.yaml"])
async def test_a_file_with_a_wrong_name_keeps_its_volume(prune, name):
    rename("git/default/b.hcl", f"git/default/{name}")
    if name == "b.yaml":
        write("git/default/b.yaml", "id: b\n")
    refused, gone = await prune("--namespace=*", "--yes", "git")
    assert (refused.code, gone) == (1, set())
    assert f"would remove default/b, which is in the skipped file git/default/{name}" in refused.stderr


async def test_other_skipped_files_hold_up_nothing(prune):
    remove("git/default/b.hcl")
    write("git/default/b.md", "# Why b was removed\n\nNobody needs it.")
    write("git/.pipeline.yml", "stages: [plan]\n")
    write("git/default/a.hcl~", block("a", 'namespace = "default"'))
    write("git/prod/b.sample", block("b", 'namespace = "prod"'))
    done, gone = await prune("--namespace=*", "--yes", "git")
    assert (done.code, gone) == (0, {"default/b"})


@pytest.mark.parametrize("missing", ["git/prod/c.hcl", "git/prod"])
async def test_nothing_is_pruned_from_a_partial_checkout(prune, missing):
    git("init")
    if missing == "git/prod":  # This is what a clone without --recurse-submodules leaves of a submodule.
        rename("git/prod", "elsewhere")
        folder("git/prod")
        git("update-index", "--add", "--cacheinfo", f"160000,{'1' * 40},prod")
    else:
        git("add", ".")
        git("commit", "--message=volumes")
        git("sparse-checkout", "set", "default")
    refused, gone = await prune("--namespace=*", "--yes", "git")
    assert (refused.code, f"git hasn't checked out {missing}," in refused.stderr, gone) == (1, True, set()), refused

    remove("git/default/b.hcl")
    done, gone = await prune("--namespace=default", "--yes", "git/default")
    assert (done.code, gone) == (0, {"default/b"})


async def test_it_prunes_no_volume_that_was_changed_meanwhile(prune, registry, monkeypatch):
    remove("git/default/a.hcl", "git/default/b.hcl")
    meanwhile(monkeypatch, registry, lambda _: SetFacts("default", "a", {"failover": "manual"}))
    done, gone = await prune("--namespace=default", "--yes", "git")
    assert (done.code, "somebody else has changed" in done.stderr, gone) == (1, True, set())


async def test_it_prunes_nothing_after_a_register_has_failed(prune, registry, monkeypatch):
    remove("git/default/a.hcl")
    write("git/default/b.hcl", block("b", 'failover = "automatic"'))
    meanwhile(monkeypatch, registry, lambda _: SetFacts("default", "b", {"failover": "manual"}))
    done, gone = await prune("--namespace=default", "--yes", "git")
    assert (done.code, done.stdout.endswith("2 unchanged, 2 not done\n"), gone) == (1, True, set())
