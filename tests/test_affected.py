"""`make test-affected` finds the heavy tests that a change could have broken."""

import subprocess

import pytest

from tests import affected, heavy
from tests.affected import ROOT, git


@pytest.fixture(scope="module")
def graph():
    return affected.imports()


def whole_folders(changed, graph):
    """Return the folders of which nothing is left out."""
    touched, files = affected.with_importers({changed}, graph), heavy.seconds(ROOT)
    left_out = {file for file in files if not affected.is_affected(file, touched)}
    return set(map(affected.folder_of, files)) - set(map(affected.folder_of, left_out))


@pytest.mark.parametrize(
    ("changed", "chosen", "spared"),
    [
        ("volstore/hosts/run/turn.py", "hosts/run real_hosts machines", "registry/core cluster registry/ui"),
        ("volstore/hosts/run/removed.py", "hosts/run real_hosts", "registry/core"),
        ("cluster/member/reads.py", "cluster registry/server process simulation", "registry/core hosts/node"),
        (
            "volstore/registry/core/fsm.py",
            "registry/core registry/api registry/server simulation releases",
            "cluster hosts/node",
        ),
        ("volstore/linux/mounts/mountinfo.py", "linux hosts/node real_hosts", "cluster"),
        ("volstore/setup/leaving.py", "setup real_hosts", "registry/core"),
        ("volstore/registry/server/leader/fencing.py", "registry/server simulation real_hosts", "cluster"),
        ("volstore/registry/ui/index.html", "registry/ui", "registry/core real_hosts"),
        ("tests/real_hosts/test_fstab.py", "real_hosts", "hosts/node machines"),
        ("tests/process/agents.py", "process registry/ui releases", "formats"),
        ("docs/guides/backups.md", "docs deploy", "registry/core hosts/node"),
        ("requirements.lock", "registry/core cluster hosts/node registry/ui real_hosts machines", ""),
    ],
)
def test_a_change_chooses_its_own_folder_and_those_that_depend_on_it(graph, changed, chosen, spared):
    assert whole_folders(changed, graph) & {*chosen.split(), *spared.split()} == set(chosen.split())


def test_a_file_of_another_folder_runs_if_it_imports_the_changed_module(graph):
    touched = affected.with_importers({"volstore/registry/api/group_locks.py"}, graph)
    assert affected.is_affected("tests/hosts/node/test_group_locks.py", touched)


def test_without_a_change_nothing_is_affected():
    assert [file for file in heavy.seconds(ROOT) if affected.is_affected(file, set())] == []


def test_every_named_path_exists():
    named = [*affected.USED_BY_ALL]
    for folder, code in affected.CODE_OF.items():
        named += [f"tests/{folder}", *code]
    assert [path for path in named if not (ROOT / path).exists()] == []


def test_the_changes_are_all_since_the_base_whether_they_are_committed_or_not(tmp_path, monkeypatch):
    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    commit = ("-c", "user.name=test", "-c", "user.email=test@example.org", "commit", "-m", "test")
    for name in ("same", "first", "edited"):
        (tmp_path / name).write_text(name)
    for command in (("init",), ("add", "."), commit, ("mv", "first", "moved"), commit):
        git(tmp_path, *command)
    for name in ("edited", "untracked"):
        (tmp_path / name).write_text("new")
    assert affected.changed_since("HEAD~1", tmp_path) == {"first", "moved", "edited", "untracked"}


@pytest.mark.parametrize("base", ["no-such-commit", "--stat"])
def test_a_base_that_is_no_commit_is_an_error_and_not_an_empty_list(base):
    with pytest.raises(subprocess.CalledProcessError):
        affected.changed_since(base, ROOT)
