"""`make test-affected BASE=COMMIT`: finds the files of heavy tests that the changes since a commit could have broken.

A file is affected if its folder's tests or code have changed, or code that this code imports. Changes that aren't
committed count too. `python -m tests.affected COMMIT` only prints the files.
"""

import subprocess
import sys
from pathlib import Path

import grimp

from tests import heavy

ROOT = Path(__file__).parents[1]
_SERVER = (
    "volstore/registry/server/",
    "volstore/registry/api/",
)  # The server finds its endpoints without an import statement.
_HOST = (
    "volstore/hosts/node/",
    "volstore/hosts/run/",
    "volstore/setup/",
    "volstore/hosts/plugins/",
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


def changed_since(base, root):
    changed = git(root, "diff", "--name-only", "--no-renames", "--end-of-options", base, "--")
    return {*changed, *git(root, "ls-files", "--others", "--exclude-standard")}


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


def folder_of(file):
    """Return the folder of `tests/` that the file belongs to, such as "cli" or "registry/api"."""
    parts = file.split("/")
    return "/".join(parts[1:3]) if parts[1] in ("registry", "hosts") else parts[1]


def is_affected(file, affected):
    folder = folder_of(file)
    if folder not in CODE_OF and not (ROOT / "volstore" / folder).is_dir():
        return bool(affected)  # Nothing says what these tests are about.
    its_own = (f"tests/{folder}/", f"volstore/{folder}/", *CODE_OF.get(folder, ()), *USED_BY_ALL)
    return module_of(file) in affected or any(path.startswith(its_own) for path in affected)


def imports():
    return grimp.build_graph("cluster", "volstore", "tests", cache_dir=None)


def main(arguments):
    if len(arguments) != 1:
        sys.exit("Name the commit that your change began from, as in: make test-affected BASE=main")
    try:
        affected = with_importers(changed_since(arguments[0], ROOT), imports())
    except subprocess.CalledProcessError as error:
        sys.exit(error.returncode)  # git has said why.
    files = {file: seconds for file, seconds in heavy.seconds(ROOT).items() if is_affected(file, affected)}
    sys.stdout.writelines(f"{file}\n" for file in files)
    sys.stderr.write(
        f"{len(files)} files of heavy tests are affected, with {sum(files.values()):.0f} recorded seconds.\n"
    )


if __name__ == "__main__":
    main(sys.argv[1:])
