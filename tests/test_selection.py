"""CI runs the heavy tests that a recent commit could have broken, and all others by turns."""

import pytest

from tests import selection
from tests.selection import ALWAYS, ROOT, TURNS, git


@pytest.fixture(scope="module")
def graph():
    return selection.imports()


def whole_folders(changed, graph):
    """Return the folders of which nothing is left out in any turn."""
    affected, files = selection.with_importers({changed}, graph), selection.heavy_files()
    left_out = {file for file in files for turn in range(TURNS) if not selection.runs(file, affected, turn)}
    return set(map(selection.folder_of, files)) - set(map(selection.folder_of, left_out))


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
    affected = selection.with_importers({"volstore/registry/api/group_locks.py"}, graph)
    assert all(selection.runs("tests/hosts/node/test_group_locks.py", affected, turn) for turn in range(TURNS))


def test_without_any_change_each_file_has_a_turn_and_the_named_files_have_all():
    turns = {file: sum(selection.runs(file, (), turn) for turn in range(TURNS)) for file in selection.heavy_files()}
    assert set(turns.values()) == {1, TURNS}
    assert {turns.get(file, TURNS) for file in ALWAYS} == {TURNS}


@pytest.mark.parametrize("turn", range(TURNS))
def test_a_change_that_affects_everything_fills_the_budget_and_displaces_no_file_that_must_run(graph, turn):
    files, near = set(selection.heavy_files()), {"tests/cli/test_help.py", "tests/real_hosts/test_fstab.py"}
    affected = selection.with_importers({"requirements.lock", *near}, graph)
    chosen = selection.within_budget(files, affected, turn)
    seconds = sum(map(selection.seconds_of, chosen))
    assert selection.BUDGET - max(selection.SECONDS_IN.values()) < seconds <= selection.BUDGET
    assert near | {file for file in files if file in ALWAYS or selection.turns_until(file, turn) == 0} <= chosen


def test_every_named_path_exists():
    named = [*ALWAYS, *selection.USED_BY_ALL]
    for folder, code in selection.CODE_OF.items():
        named += [f"tests/{folder}", *code]
    assert [path for path in named if not (ROOT / path).exists()] == []


def test_recent_are_the_last_hours_or_commits_and_all_that_a_merge_brings(tmp_path, monkeypatch):
    def commit(name, hour):
        monkeypatch.setenv("GIT_COMMITTER_DATE", f"{1_700_000_000 + hour * 3600} +0000")
        (tmp_path / name).write_text(name)
        git(tmp_path, "add", ".")
        git(tmp_path, "commit", "-m", name)

    monkeypatch.setenv("GIT_CONFIG_GLOBAL", "/dev/null")
    monkeypatch.setattr(selection, "RECENT_COMMITS", 2)
    git(tmp_path, "init", "-b", "main")
    git(tmp_path, "config", "user.name", "test")
    git(tmp_path, "config", "user.email", "test@example.org")
    commit("first", 0)
    git(tmp_path, "switch", "-c", "side")
    commit("merged", 1)
    git(tmp_path, "switch", "main")
    commit("yesterday", 24)
    commit("morning", 48)
    assert selection.recently_changed(tmp_path) == {"yesterday", "morning"}

    git(tmp_path, "mv", "first", "moved")
    commit("noon", 52)
    git(tmp_path, "merge", "side", "-m", "merge")
    assert selection.recently_changed(tmp_path) == {"morning", "noon", "first", "moved", "merged"}
