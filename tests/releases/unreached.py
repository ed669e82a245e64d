"""Finds the sentences in frozen files that no applier can reach. Such a sentence needs a level for no good reason.

Calls are followed by name alone. So a sentence may be missed, if something else has the name of its function.
"""

import ast
import re

from tests.releases.closed import code_of

SENTENCE = re.compile(r"[a-z'] [a-z']+ [a-z']+ [a-z]")


def sentences(sources):
    """The functions and constants that have a sentence, and that no class or other statement of the sources leads to.
    `sources` has the content of each file by its name."""
    waiting, left = {}, []
    for file, content in sources.items():
        for node in code_of(content):
            match node:
                case ast.FunctionDef(name=name) | ast.Assign([ast.Name(name)]):
                    waiting.setdefault(name, []).append((file, node))
                case _:
                    left.append(node)
    while left:
        for part in ast.walk(left.pop()):
            left += [node for _, node in waiting.pop(getattr(part, "id", getattr(part, "attr", "")), ())]
    return sorted(f"{file}: {name}" for name, each in waiting.items() for file, node in each if _has_sentence(node))


def _has_sentence(node):
    return any(isinstance(part, ast.Constant) and SENTENCE.search(str(part.value)) for part in ast.walk(node))
