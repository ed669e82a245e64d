"""Says which changes need a new feature level: those to what servers store, apply or send each other.

Servers of one level trust each other to apply the log alike, and to read each other's files and messages. Any other
code may differ between them. A server that asks another over the public HTTP API is an ordinary client, for which
test_surface.py keeps the routes.
"""

import ast
import importlib.util
import subprocess
from functools import cache

import msgspec

from tests.releases.trees import HERE
from volstore.registry.server.config import options
from volstore.registry.server.leader import duties, quorum, status_sharing, usage_sharing

FOLDERS = ("cluster/",)
"""The log: its journal, snapshots, transport and handshake."""
WITH_THEIR_IMPORTS = (
    "volstore.registry.core.fsm",  # It imports the codec, which imports every declared command.
    "volstore.registry.backup.archive",
    "volstore.registry.backup.sealed",
    "volstore.registry.backup.token_secrets",
)
"""Whatever these modules import can change the state, a snapshot or a registry backup."""
FILES = (
    "volstore/registry/http/server/forward.py",
    "volstore/registry/server/config/keys.py",
    "volstore/registry/server/leader/cluster_keys.py",
    "volstore/registry/server/leader/status_sharing.py",
    "volstore/registry/server/leader/usage_sharing.py",
)
"""Each of these files has a format of its own. Their imports, which include most of the server, don't shape it."""
FUNCTIONS = (options.log_options, quorum.this_machine, duties.hear)
"""These functions write the handshake and the heartbeats that a follower passes on. The rest of their files is free."""
DECODERS = {
    duties: (duties._decode,),
    status_sharing: (status_sharing.STATUS.decode,),
    usage_sharing: (usage_sharing.USAGE.decode, usage_sharing.STORAGE.decode),
}
"""The decoders of the messages that bypass the log. The classes of those messages are closed, wherever they are."""


def changes_since(commit, tree=HERE):
    """The old and the new content of each file of code that differs from the commit, also if git doesn't track the
    file. A missing file's content is None."""

    def files(*arguments):
        command = ["git", "-C", tree, *arguments, "-z", "--", "volstore", "cluster", ":(exclude)*.md"]
        return subprocess.check_output(command, text=True).split("\0")[:-1]

    def contents(name):
        old = subprocess.run(["git", "-C", tree, "show", f"{commit}:{name}"], capture_output=True)
        return None if old.returncode else old.stdout, (tree / name).read_bytes() if (tree / name).exists() else None

    names = files("diff", "--name-only", "--no-renames", commit) + files("ls-files", "--others", "--exclude-standard")
    return {name: contents(name) for name in names}


def needing_a_level(changes):
    """The names of the changed files that need a new level. Comments and docstrings may change without one."""
    return sorted(name for name, (old, new) in changes.items() if _closed_part(name, old) != _closed_part(name, new))


def _closed_part(name, content):
    if content is None:
        return []
    if name.startswith(FOLDERS) or name in FILES or name in imported_files(HERE, WITH_THEIR_IMPORTS):
        return [ast.dump(part) for part in code_of(content)] if name.endswith(".py") else content
    if names := _closed_names().get(name):
        return [ast.dump(part) for part in code_of(content) if getattr(part, "name", None) in names]
    return []


def code_of(content):
    """A module's statements, without the strings that only document something."""
    module = ast.parse(content)
    for node in ast.walk(module):
        if isinstance(getattr(node, "body", None), list):
            node.body = [part for part in node.body if not _is_text(part)]
    return module.body


def _is_text(node):
    return isinstance(node, ast.Expr) and isinstance(node.value, ast.Constant) and isinstance(node.value.value, str)


@cache
def imported_files(tree, modules):
    """The files of these modules, and of all that they import from the tree, directly or not."""
    found, left = set(), list(modules)
    while left:
        module = left.pop()
        path = module.replace(".", "/")
        name = next((name for name in (f"{path}.py", f"{path}/__init__.py") if (tree / name).is_file()), None)
        assert name or module not in modules, f"{module} has moved: correct WITH_THEIR_IMPORTS"
        if name and name not in found:
            found.add(name)
            package = name.rpartition("/")[0].replace("/", ".")
            left += [module.rpartition(".")[0], *_imports(ast.parse((tree / name).read_bytes()), package)]
    return found


def _imports(node, package):
    """The names that may be modules, in all imports that can run."""
    if isinstance(node, ast.Import):
        yield from (alias.name for alias in node.names)
    elif isinstance(node, ast.ImportFrom):
        module = importlib.util.resolve_name("." * node.level + (node.module or ""), package)
        yield from (module, *(f"{module}.{alias.name}" for alias in node.names))
    elif not isinstance(node, ast.expr):
        is_for_types = isinstance(node, ast.If) and ast.unparse(node.test) == "TYPE_CHECKING"
        for part in node.orelse if is_for_types else ast.iter_child_nodes(node):
            yield from _imports(part, package)


@cache
def _closed_names():
    """The closed functions and classes of files that are otherwise free, by file."""
    messages = [msgspec.inspect.type_info(decode.__self__.type) for each in DECODERS.values() for decode in each]
    names = {}
    for thing in (*FUNCTIONS, *_classes(messages)):
        names.setdefault(f"{thing.__module__.replace('.', '/')}.py", set()).add(thing.__name__)
    return names


def _classes(info):
    """The classes in msgspec's description of a type, at any depth."""
    if isinstance(info, type):
        yield info
    elif isinstance(info, list | tuple):
        for part in info:
            yield from _classes(part)
    elif isinstance(info, msgspec.inspect.Type | msgspec.inspect.Field):
        yield from _classes(msgspec.structs.astuple(info))
