"""No page can write without a condition. These tests read the code; test_dialogs.py tries the shared part."""

import re
from pathlib import Path

import volstore.registry.ui

ROOT = Path(volstore.registry.ui.__file__).parent
MAY_ASK = {"api.js", "parts/conditions.js", "parts/login.js", "parts/session.js"}
"""Signing in and out changes no object that a dialog shows."""
READS_BY_POST = ("'volumes/parse'", "'search/fuzzy'")


def files():
    return {str(path.relative_to(ROOT)): path.read_text() for path in ROOT.rglob("*.js")}


def arguments_of(function, code):
    """Yields the text between the parentheses of each call."""
    for call in re.finditer(rf"(?<![\w.])(?<!function ){function}\(", code):
        depth, end = 1, call.end()
        while depth:
            depth += {"(": 1, ")": -1}.get(code[end], 0)
            end += 1
        yield code[call.end() : end - 1]


def unconditional_writes(code):
    """A call of `ask` may write if it has a method, or options that aren't spelled out."""
    for call in arguments_of("ask", code):
        is_read = not re.search(
            r"\bmethod\b|[{,]\s*\.\.\.\w+(,|\s*})|^[^{]*,\s*\w+$", re.sub(r"query: {.*?}", "", call)
        )
        if not (is_read or call.lstrip().startswith(READS_BY_POST)):
            yield call


def test_pages_write_only_through_the_part_that_adds_the_condition():
    found = {
        name: list(unconditional_writes(code))
        for name, code in files().items()
        if name not in MAY_ASK and re.search(r"import {[^}]*\bask\b", code)
    }
    assert {name: calls for name, calls in found.items() if calls} == {}
    fetches = [call for name, code in files().items() if name != "api.js" for call in arguments_of("fetch", code)]
    assert [call for call in fetches if "method" in call] == []


def test_that_check_sees_a_write():
    for call in "path, { method: 'PUT' }", "f(id), { ...request, query: { namespace } }", "path, request":
        assert list(unconditional_writes(f"await ask({call})")) == [call]


def test_every_dialog_says_what_it_is_about():
    dialogs = [call for name, code in files().items() if name not in MAY_ASK for call in arguments_of("confirm", code)]
    assert len(dialogs) > 30
    assert [dialog for dialog in dialogs if not re.search(r"^ +about[:,]", dialog, re.MULTILINE)] == []
