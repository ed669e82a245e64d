"""Chooses the files of heavy tests that `.ci/run` leaves out. The choice depends only on git's history.

A file's heavy tests run if the file is in `ALWAYS`, if it has its turn, or if a recent commit affects its folder. On
a slow machine, all tests together come close to CI's limit of 90 minutes, so the affected files must fit into `BUDGET`.
`python -m tests.selection` prints an `--ignore` for each other file, so a test that this module doesn't know runs.
"""

import subprocess
import sys
from itertools import accumulate
from pathlib import Path
from zlib import crc32

import grimp

from tests import heavy

ROOT = Path(__file__).parents[1]
TURNS = 4
RECENT_HOURS, RECENT_COMMITS = 8, 5
"""CI sees only the last commit of a push. So the working day before that commit counts, and at least a few commits."""
BUDGET = 2700
"""Seconds for the heavy tests outside `ALWAYS`."""
SECONDS_IN, SECONDS_ELSEWHERE = {"machines": 190, "real_hosts": 36}, 6
"""What a file adds to a run: the time of its stage on two cores of a Xeon at 2 GHz, divided by the stage's files."""

ALWAYS = {
    "tests/releases/test_stored.py",  # What any release has stored opens whole.
    "tests/releases/test_surface.py",  # What the last release has offered is still there.
    "tests/releases/test_closed.py",  # A released version or level doesn't change.
    "tests/cluster/storage/test_journal_crashes.py",  # A crash loses no acknowledged write.
    "tests/process/test_cluster.py",  # Nor do real servers that are killed or paused.
    "tests/simulation/test_seeds.py",  # Nor does the log, under any fault that it once failed at.
    "tests/simulation/failover/test_seeds.py",  # A failover makes no second writer.
    "tests/hosts/node/test_fencing.py",  # Nor does a host that is cut off.
    "tests/hosts/run/test_one_writer.py",  # Nor does `volstore run`.
    "tests/real_hosts/test_one_writer.py",  # Nor does a real container.
    "tests/registry/core/lifecycle/test_seeds.py",  # No disk is deleted or mixed up.
    "tests/registry/core/volume_backups/test_seeds.py",  # A listed backup can be restored.
    "tests/simulation/replicas/test_search.py",  # No order of faults lets an outdated copy serve.
    "tests/machines/test_replicas.py",  # A replicated volume survives the loss of a host.
}

_SERVER = (
    "volstore/registry/server/",
    "volstore/registry/api/",
)  # The server finds its endpoints without an import statement.
_HOST = (
    "volstore/hosts/node/",
    "volstore/hosts/run/",
    "volstore/setup/",
    "volstore/plugins/",
    "volstore/shipped/",
    "deploy/",
)
_MANUAL = ("docs/", "README.md", "CONTRIBUTING.md", "INTERNALS.md", "CHANGELOG.md")
CODE_OF = {
    "cluster": ("cluster/",),
    "deploy": ("deploy/", "volstore/setup/", "Makefile", "pyproject.toml", "setup.py", *_MANUAL),
    "docs": ("volstore/cli/", "deploy/", "Makefile", *_MANUAL),
    "drill": ("deploy/drills/",),
    "real_hosts": (*_HOST, "volstore/registry/server/leader/", "volstore/cli/attachments/"),
    "registry/http": ("volstore/registry/api/",),
    "machines": _HOST,
    "process": _SERVER,
    "releases": ("volstore/",),
    "hosts/run": ("volstore/hosts/node/", "volstore/cli/attachments/"),
    "registry/server": _SERVER,
    "setup": _HOST,
    "shipped": ("deploy/",),
    "simulation": (*_SERVER, "volstore/hosts/node/", "volstore/hosts/run/"),
    "registry/ui": ("volstore/registry/api/",),
}
"""What a folder of `tests/` is about, besides the package of `volstore/` that has the same name."""
USED_BY_ALL = ("requirements.lock", "tests/conftest.py", "tests/cases/", "tests/reference/")


def git(root, *arguments):
    return subprocess.check_output(["git", "-C", root, *arguments], text=True).splitlines()


def recently_changed(root):
    """Return the files that the recent commits have touched. A merge touches all that it brings."""
    times = [int(line) for line in git(root, "log", "--first-parent", "--format=%ct")]
    count = max(RECENT_COMMITS, sum(time > times[0] - RECENT_HOURS * 3600 for time in times))
    return set(git(root, "log", "--first-parent", "-m", f"-{count}", "--no-renames", "--name-only", "--format="))


def module_of(file):
    return file.removesuffix(".py").removesuffix("/__init__").replace("/", ".")


def with_importers(changed, graph):
    """Return the paths of these files and of all code that depends on them, and the names of their direct importers.

    The search doesn't pass from the product into the tests, because nearly every test starts a server through some
    helper, and would then depend on everything. Only a file of tests that imports the changed module itself counts.
    """
    found = set(changed)
    for file in changed:
        if (module := module_of(file)) in graph.modules:
            importers = {name.replace(".", "/") + "/" for name in graph.find_downstream_modules(module)}
            found |= {path for path in importers if path.startswith("tests/") == file.startswith("tests/")}
            found |= graph.find_modules_that_directly_import(module)
    return found


def heavy_files():
    guests = [file for file in ROOT.glob("tests/machines/test_*.py") if "mark.short_scenario" in file.read_text()]
    labs = {str(file.relative_to(ROOT)) for file in (*guests, *ROOT.glob("tests/real_hosts/test_*.py"))}
    return sorted(labs | {file for file, _ in heavy.read(ROOT)})


def folder_of(file):
    """Return the folder of `tests/` that the file belongs to, such as "cli" or "registry/api"."""
    parts = file.split("/")
    return "/".join(parts[1:3]) if parts[1] in ("registry", "hosts") else parts[1]


def runs(file, affected, turn):
    folder = folder_of(file)
    if folder not in CODE_OF and not (ROOT / "volstore" / folder).is_dir():
        return True  # Nothing says what these tests are about.
    its_own = (f"tests/{folder}/", f"volstore/{folder}/", *CODE_OF.get(folder, ()), *USED_BY_ALL)
    is_affected = module_of(file) in affected or any(path.startswith(its_own) for path in affected)
    return file in ALWAYS or is_affected or turns_until(file, turn) == 0


def turns_until(file, turn):
    return (crc32(file.encode()) - turn) % TURNS


def seconds_of(file):
    return 0 if file in ALWAYS else SECONDS_IN.get(folder_of(file), SECONDS_ELSEWHERE)


def within_budget(files, affected, turn):
    """Return those of the files that fit into the budget. The files that have their turn come first, so that none waits
    for ever. Next come the files that have changed, or that import a changed module themselves."""

    def rank(file):
        wait, is_near = turns_until(file, turn), file in affected or module_of(file) in affected
        return seconds_of(file) > 0, wait > 0, not is_near, wait, crc32(file.encode())

    ranked = sorted(files, key=rank)
    return {file for file, total in zip(ranked, accumulate(map(seconds_of, ranked)), strict=True) if total <= BUDGET}


def imports():
    return grimp.build_graph("cluster", "volstore", "tests", cache_dir=None)


if __name__ == "__main__":
    affected = with_importers(recently_changed(ROOT), imports())
    turn = len(git(ROOT, "rev-list", "HEAD")) % TURNS
    wanted = {file for file in heavy_files() if runs(file, affected, turn)}
    chosen = within_budget(wanted, affected, turn)
    if chosen != wanted:
        sys.stderr.write(f"{len(wanted - chosen)} affected files don't fit into this run. `.ci/run --all` runs them.\n")
    sys.stdout.writelines(f"--ignore={file}\n" for file in heavy_files() if file not in chosen)
