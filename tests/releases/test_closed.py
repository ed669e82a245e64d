"""Every release that users are told of has a record, and no other code can pass for that release.

Only a release's own code may have its version. Other code may have its feature level, but only if it stores, applies
and sends the same (closed.py). Otherwise servers of the release and of this tree could disagree.
"""

import inspect
import re
import subprocess
import sys
from pathlib import Path

import pytest

from tests.process.builds import OPEN_LEVEL, RELEASES, VERSION
from tests.releases import closed, trees, unreached
from volstore.registry.core.commands import DECLARATIONS
from volstore.registry.core.store.levels import LEVEL

CURE = 'follow "Record a release" in CONTRIBUTING.md'
GUIDE = 'as "The first change after a release" in CONTRIBUTING.md says'


def releases_of_the_manual():
    """The version, the commit and the level in each row of the table."""
    section = (trees.HERE / "CHANGELOG.md").read_text().partition("\n## Releases")[2].partition("\n#")[0]
    rows = [line.split("|")[1:4] for line in section.splitlines() if line.startswith("|")][2:]
    return [(version.strip(), commit.strip(), int(level)) for version, commit, level in rows]


def demands(changes, *, same_version, same_level):
    """What a tree with these changes since a release must raise."""
    found = []
    if same_level and (files := closed.needing_a_level(changes)):
        found.append(
            f"set LEVEL to {OPEN_LEVEL} in volstore/registry/core/store/levels.py, because of {', '.join(files)}"
        )
    if same_version and changes:
        found.append("raise the version in pyproject.toml")
    return found


@pytest.mark.parametrize(("version", "commit", "level"), releases_of_the_manual())
def test_a_release_of_the_manual_is_recorded_and_closed(version, commit, level):
    assert commit in trees.RELEASES, CURE
    assert level <= LEVEL
    if level == LEVEL or version == VERSION:
        found = demands(closed.changes_since(commit), same_version=version == VERSION, same_level=level == LEVEL)
        assert not found, f"the code differs from release {version}: {', and '.join(found)}, {GUIDE}"


def test_the_manual_lists_every_release():
    listed = releases_of_the_manual()
    assert sorted(commit for _, commit, _ in listed) == trees.RELEASES
    assert listed == list(RELEASES), CURE
    in_changelog = re.findall(r"^## (\d+\.\d+\.\d+)", (trees.HERE / "CHANGELOG.md").read_text(), re.MULTILINE)
    assert set() < set(in_changelog) <= {release.version for release in RELEASES}, CURE


# The rule itself.


def edited(name, old="", new="CHANGED = 1\n"):
    """The change that replaces the first `old` in a file of this tree."""
    content = (trees.HERE / name).read_text()
    assert old in content
    return {name: (content.encode(), content.replace(old, new, 1).encode())}


@pytest.mark.parametrize(
    "change",
    [
        ("cluster/storage/journal.py",),
        ("cluster/net/transport.py",),
        ("volstore/registry/core/codec.py",),
        ("volstore/registry/core/volumes/merging.py", "has strict_register on", "is strict"),
        ("volstore/registry/core/nodes/naming.py", "node.name else id", "node.name else id[:8]"),
        ("volstore/registry/core/legacy/commands.py",),
        ("volstore/registry/core/store/snapshot.py",),
        ("volstore/registry/core/__init__.py",),
        ("volstore/protocol/volume_facts.py",),
        ("volstore/common/text.py",),
        ("volstore/registry/backup/archive.py",),
        ("volstore/registry/http/server/forward.py",),
        ("volstore/registry/server/config/options.py", '"version": VERSION', '"release": VERSION'),
        ("volstore/registry/server/leader/duties.py", "    known: bool\n", "    known: int\n"),
        ("volstore/registry/http/server/registry.py", "    ttl: int\n", "    ttl: float\n"),
        ("volstore/registry/health/servers/status.py", "class PeerView:\n", "class PeerView:\n    mood: str\n"),
    ],
    ids=lambda change: change[0],
)
def test_a_change_to_what_servers_store_apply_or_send_needs_a_level(change):
    assert closed.needing_a_level(edited(*change)) == [change[0]]


@pytest.mark.parametrize(
    "change",
    [
        ("volstore/registry/health/checks.py",),
        ("volstore/registry/api/volumes/endpoints.py",),
        ("volstore/registry/health/storage/problems.py",),
        ("volstore/registry/health/wording.py", "stop that to free it", "stop that user"),
        ("volstore/registry/health/replicas/cures.py", "set up fresh hosts", "set up new hosts"),
        ("volstore/registry/health/replicas/reasons.py", "its host is down", "the host is down"),
        ("volstore/registry/health/services/brakes.py", "if that was right", "if that was meant"),
        ("volstore/registry/api/claims/endpoints.py", "has a claim on volume", "claims volume"),
        ("volstore/registry/http/errors.py", "can't take part in", "is no part of"),
        ("volstore/protocol/shown.py", "leave the containers as they are", "keep the containers"),
        ("volstore/registry/http/server/server.py",),
        ("volstore/cli/services.py",),
        ("volstore/hosts/node/daemon.py",),
        ("volstore/hosts/run/turn.py",),
        ("volstore/registry/server/leader/fencing.py",),
        ("volstore/registry/server/leader/duties.py", "SWEEP_EVERY = ", "SWEEP_EVERY = 2 * "),
        ("volstore/registry/server/config/options.py", "ui=config.ui", "ui=True"),
        ("volstore/registry/core/fsm.py", "The replicated state machine", "The state machine"),
        ("cluster/log.py", "", "# A comment.\n"),
    ],
    ids=lambda change: change[0],
)
def test_any_other_change_needs_only_a_version(change):
    assert demands(edited(*change), same_version=True, same_level=True) == ["raise the version in pyproject.toml"]
    assert demands(edited(*change), same_version=False, same_level=True) == []


def test_a_changed_applier_needs_both_and_unchanged_code_needs_nothing():
    change = edited("volstore/registry/core/volumes/commands.py")
    (level,) = demands(change, same_version=False, same_level=True)
    assert "volstore/registry/core/volumes/commands.py" in level
    assert len(demands(change, same_version=True, same_level=True)) == 2
    assert demands(change, same_version=False, same_level=False) == []
    assert demands({}, same_version=True, same_level=True) == []


def test_a_file_that_comes_or_goes_counts():
    code = b"CHANGED = 1\n"
    changes = {
        "cluster/gone.py": (code, None),
        "cluster/new.py": (None, code),
        "volstore/registry/ui/new.js": (None, b"{"),
    }
    assert closed.needing_a_level(changes) == ["cluster/gone.py", "cluster/new.py"]


def write(tree, files):
    for name, text in files.items():
        (tree / name).parent.mkdir(parents=True, exist_ok=True)
        (tree / name).write_text(text)


def test_every_kind_of_import_is_followed(tmp_path):
    start = "import os, p.plain\nfrom p.sub import name\nfrom . import beside\ndef f():\n    from p.late import f\n"
    start += "if TYPE_CHECKING:\n    import p.only_types\n"
    reached = {"p/start.py": start, "p/plain.py": "import p.start, p.deep.below", "p/__init__.py": "import p.of_init"}
    reached |= {f"p/{name}.py": "" for name in ("sub/__init__", "sub/name", "beside", "late", "of_init")}
    reached |= {"p/deep/__init__.py": "", "p/deep/below.py": ""}
    write(tmp_path, reached | {"p/only_types.py": "", "p/importer.py": "import p.start"})
    assert closed.imported_files(tmp_path, ("p.start",)) == set(reached)
    with pytest.raises(AssertionError, match="has moved"):
        closed.imported_files(tmp_path, ("p.gone",))


def test_edited_moved_and_untracked_files_are_changes(tmp_path):
    write(tmp_path, {"cluster/a.py": "a", "volstore/b.py": "b", "volstore/same.py": "c"})
    git = ["git", "-C", tmp_path, "-c", "user.name=test", "-c", "user.email=test@localhost"]
    for command in ("init -q", "add .", "commit -q --no-gpg-sign -m release", "mv cluster/a.py volstore/a.py"):
        subprocess.run([*git, *command.split()], check=True)
    write(tmp_path, {"volstore/b.py": "B", "volstore/new.py": "n", "volstore/README.md": "", "tests/test.py": ""})
    assert closed.changes_since("HEAD", tmp_path) == {
        "cluster/a.py": (b"a", None),
        "volstore/a.py": (None, b"a"),
        "volstore/b.py": (b"b", b"B"),
        "volstore/new.py": (None, b"n"),
    }


def test_every_declared_command_is_closed():
    declared = [one for one in DECLARATIONS.values() if one.kind.__module__.startswith("volstore.")]
    modules = {sys.modules[thing.__module__] for one in declared for thing in (one.kind, one.may)}
    files = {Path(inspect.getfile(module)).relative_to(trees.HERE).as_posix() for module in modules}
    declaring = {name for name, text in sources("volstore") if re.search(r"^\s*Declaration\(", text, re.MULTILINE)}
    assert set() < files | declaring <= closed.imported_files(trees.HERE, closed.WITH_THEIR_IMPORTS)


def sources(*folders):
    files = [file for folder in folders for file in (trees.HERE / folder).rglob("*.py")]
    return [(file.relative_to(trees.HERE).as_posix(), file.read_text()) for file in files]


def frozen_files():
    return closed.imported_files(trees.HERE, ("volstore.registry.core.fsm",))


def test_the_core_has_only_what_the_state_machine_imports():
    unused = {name for name, _ in sources("volstore/registry/core")} - frozen_files()
    assert not unused, "move these modules to volstore/registry/health/, or to their readers"


def test_frozen_files_have_no_wording_that_appliers_dont_reach():
    """Two modules are left out, because programs recognise messages by their phrases, which therefore never change."""
    files = frozen_files() - {"volstore/protocol/phrases.py", "volstore/protocol/refusals.py"}
    found = unreached.sentences({name: (trees.HERE / name).read_text() for name in files})
    assert not found, "move these to volstore/registry/health/, or to their readers, so that rewording needs no level"


def test_only_an_unreached_sentence_is_found():
    appliers = "def _apply(): return texts.refusal()\nDeclaration(_apply)"
    texts = """
def refusal(): return STORED
STORED = "the volume is in use"
def cure(): return f"stop it on that host, {ADVICE}"
ADVICE = "or switch that host off"
def count(): "This docstring is no message."; return 1
"""
    assert unreached.sentences({"appliers.py": appliers, "texts.py": texts}) == ["texts.py: ADVICE", "texts.py: cure"]


def test_the_rule_knows_every_message_that_a_server_decodes():
    server = sources(*(f"volstore/registry/{folder}" for folder in ("server", "api", "http", "health", "backup")))
    found = {name: count for name, text in server if (count := len(re.findall(r"msgpack\.[dD]ecode", text)))}
    known = {f"{module.__name__.replace('.', '/')}.py": len(each) for module, each in closed.DECODERS.items()}
    assert found == known, "add the new decoder to DECODERS in tests/releases/closed.py"
    assert [name for name in closed.FILES if not (trees.HERE / name).exists()] == []
