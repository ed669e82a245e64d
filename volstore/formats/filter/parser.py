"""Parses a filter expression into a syntax tree.

The grammar has the same rules and order as go-bexpr's: the order determines the error texts.
"""

from __future__ import annotations

import json
import re
from collections.abc import Callable
from enum import Enum
from functools import wraps
from typing import Any, TypeVar

from msgspec import Struct

from volstore.formats.filter.literals import unquote

# The syntax tree of a filter expression.


class Operator(Enum):
    """A comparison operator. `if_absent`: its result if the selector's key is missing in a map."""

    if_absent: bool

    def __new__(cls, word: str, if_absent: bool) -> Operator:
        member = object.__new__(cls)
        member._value_ = word
        member.if_absent = if_absent
        return member

    EQUAL = "==", False
    NOT_EQUAL = "!=", True
    IN = "in", False
    NOT_IN = "not in", True
    EMPTY = "is empty", True
    NOT_EMPTY = "is not empty", False
    NIL = "is nil", True
    NOT_NIL = "is not nil", False
    MATCHES = "matches", False
    NOT_MATCHES = "not matches", True


class Selector(Struct, frozen=True):
    """A path into a row. `pointer`: it was written as a JSON pointer, which shows in how it reads as text."""

    path: tuple[str, ...]
    pointer: bool = False

    def __str__(self) -> str:
        return ("/" if self.pointer else ".").join(self.path)


class Match(Struct, frozen=True):
    selector: Selector
    operator: Operator
    value: str = ""


class Not(Struct, frozen=True):
    operand: Expression


class And(Struct, frozen=True):
    operands: tuple[Expression, ...]


class Or(Struct, frozen=True):
    operands: tuple[Expression, ...]


class Binding(Struct, frozen=True):
    """The names of a block's variables. `default`: an element of a list, a key of a map."""

    default: str = ""
    index: str = ""
    value: str = ""


class Collection(Struct, frozen=True):
    """`any SELECTOR as x { inner }`; `every` for `all`."""

    every: bool
    selector: Selector
    binding: Binding
    inner: Expression


Expression = Match | Not | And | Or | Collection


# The errors of filters: in the text, or in its evaluation for a row.


class FilterError(Exception):
    """Base of both; its text is go-bexpr's."""


class SyntaxFault(FilterError):
    """The text is no valid expression. `line:column (byte): …`, one line for each fault."""


class EvaluationError(FilterError):
    """The expression can't be evaluated for a row: an unknown field, or an operator that its type doesn't have."""


# Reading and error reports of the parser. go-bexpr's parser is made by pigeon, whose errors list what was expected at
# the farthest position.
#
# So only the farthest failure of a terminal counts, with everything expected there. Under a `!`, a matching terminal is
# the failure, and is listed with a `!`.


FAIL: Any = object()
"""The result of a rule that doesn't match. The position is then where the rule began."""

_BLANKS = re.compile(r"[ \t\r\n]+")
_BLANK_CLASS = r"[ \t\r\n]"


class Reader:
    """A position in a text, and the errors so far."""

    def __init__(self, text: str) -> None:
        self.text = text
        self.pos = 0
        self.memo: dict[tuple[str, int], tuple[Any, int]] = {}
        self._inverted = False
        self._farthest = 0
        self._expected: set[tuple[str, bool, bool]] = set()
        self._faults: list[str] = []

    # Terminals.

    def literal(self, word: str) -> bool:
        found = self.text.startswith(word, self.pos)
        if found is self._inverted:
            self._note(word)
        if found:
            self.pos += len(word)
        return found

    def one_of(self, chars: frozenset[str], shown: str) -> bool:
        """One character of a class."""
        found = self.pos < len(self.text) and self.text[self.pos] in chars
        if found is self._inverted:
            self._note(shown, quoted=False)
        if found:
            self.pos += 1
        return found

    def run(self, pattern: re.Pattern[str], shown: str) -> bool:
        """One or more characters of a class. Not for use under a `!`."""
        found = pattern.match(self.text, self.pos)
        if found is not None:
            self.pos = found.end()
        self._note(shown, quoted=False)
        return found is not None

    def blanks(self) -> bool:
        return self.run(_BLANKS, _BLANK_CLASS)

    def anything_until(self, quote: str) -> None:
        """Up to a quote or the end: `(!quote .)*`."""
        end = self.text.find(quote, self.pos)
        self.pos = len(self.text) if end < 0 else end
        if end < 0:
            self._note(".", quoted=False)
        else:
            self._inverted = True
            self._note(quote)
            self._inverted = False

    # Predicates.

    def at_end(self) -> bool:
        """`!.`"""
        if self.pos == len(self.text):
            return True
        self._inverted = True
        self._note(".", quoted=False)
        self._inverted = False
        return False

    def words(self, *words: str) -> bool:
        """Several words, each with blanks before it. Consumes nothing if one is missing."""
        start = self.pos
        for word in words:
            if not (self.blanks() and self.literal(word)):
                self.pos = start
                return False
        return True

    # Reports.

    def _note(self, wanted: str, *, quoted: bool = True) -> None:
        if self.pos < self._farthest:
            return
        if self.pos > self._farthest:
            self._farthest = self.pos
            self._expected.clear()
        self._expected.add((wanted, quoted, self._inverted))

    def fault(self, rule: str, text: str, place: int | None = None) -> None:
        """An error that is reported regardless of later matches."""
        fault = f'{self._place(self.pos if place is None else place)}: rule "{rule}": {text}'
        if fault not in self._faults:
            self._faults.append(fault)

    def check(self, matched: bool) -> None:
        """Raises SyntaxFault if there is an error, or if nothing matched."""
        if self._faults:
            raise SyntaxFault("\n".join(self._faults))
        if not matched:
            shown = {
                ("!" if inverted else "") + (json.dumps(wanted) if quoted else wanted)
                for wanted, quoted, inverted in self._expected
            }
            expected = sorted(shown - {"!."}, key=lambda wanted: wanted.encode())
            if "!." in shown:
                expected.append("EOF")
            listed = ", ".join(expected[:-1]) + " or " + expected[-1] if len(expected) > 1 else "".join(expected)
            raise SyntaxFault(f"{self._place(self._farthest)}: no match found, expected: {listed}")

    def _place(self, pos: int) -> str:
        """`line:column (byte)`; a newline is column 0 of the line that it begins."""
        line = self.text.count("\n", 0, pos + 1) + 1
        column = pos - self.text.rfind("\n", 0, pos + 1)
        return f"{line}:{column} ({len(self.text[:pos].encode())})"


R = TypeVar("R", bound=Reader)


def rule(read: Callable[[R], Any]) -> Callable[[R], Any]:
    """Decorator of rules: caches the result at each position, so that alternatives with the same beginning cost
    nothing. A failed rule consumes nothing.
    """

    name = read.__name__

    @wraps(read)
    def remembered(self: R) -> Any:
        start = self.pos
        key = name, start
        known = self.memo.get(key)
        if known is None:
            value = read(self)
            known = self.memo[key] = value, start if value is FAIL else self.pos
        value, self.pos = known
        return value

    return remembered


# The grammar of selectors and values.


_LETTERS = frozenset("abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ")
_FIRST_DIGITS = frozenset("123456789")
_MORE = re.compile(r"[a-zA-Z0-9_/]+")
_DIGITS = re.compile(r"[0-9]+")
_POINTER = re.compile(r"(?:[^\W_]|[-_.~:|])+")
"""Characters in JSON pointers: letters and numbers of any script, and a few signs."""


class Terms(Reader):
    @rule
    def selector(self) -> Any:
        start = self.pos
        first = self.identifier()
        if first is not FAIL:
            path = [first]
            while (step := self.step()) is not FAIL:
                path.append(step)
            return Selector(tuple(path))
        self.pos = start
        if not self.literal('"'):
            return FAIL
        segments = []
        while (segment := self.segment()) is not FAIL:
            segments.append(segment)
        if not self.literal('"'):
            return FAIL
        return Selector(tuple(segments) or ("",), pointer=True)

    @rule
    def segment(self) -> Any:
        if not self.literal("/"):
            return FAIL
        start = self.pos
        if not self.run(_POINTER, r"[\pL\pN-_.~:|]"):
            return FAIL
        return self.text[start : self.pos].replace("~1", "/").replace("~0", "~")

    @rule
    def step(self) -> Any:
        start = self.pos
        if self.literal("."):
            found = self.identifier()
            if found is not FAIL:
                return found
        self.pos = start
        found = self.index()
        if found is not FAIL:
            return found
        self.pos = start
        return self._digits() if self.literal(".") else FAIL

    def _digits(self) -> Any:
        start = self.pos
        return self.text[start : self.pos] if self.run(_DIGITS, "[0-9]") else FAIL

    @rule
    def index(self) -> Any:
        if not self.literal("["):
            return FAIL
        self.blanks()
        key = self.string()
        if key is FAIL:
            self.fault("index", "Invalid index")
            return FAIL
        self.blanks()
        if self.literal("]"):
            return key
        self.fault("index", "Unclosed index expression")
        return FAIL

    @rule
    def identifier(self) -> Any:
        start = self.pos
        if not self.one_of(_LETTERS, "[a-zA-Z]"):
            return FAIL
        self.run(_MORE, "[a-zA-Z0-9_/]")
        return self.text[start : self.pos]

    @rule
    def value(self) -> Any:
        selector = self.selector()
        if selector is not FAIL:
            return str(selector)
        number = self.number()
        return number if number is not FAIL else self.string()

    @rule
    def number(self) -> Any:
        start = self.pos
        self.literal("-")
        if not self.literal("0"):
            if not self.one_of(_FIRST_DIGITS, "[1-9]"):
                return FAIL
            self._digits()
        end = self.pos
        if self.literal(".") and self._digits() is not FAIL:
            end = self.pos
        self.pos = end
        ends = self.blanks() or self.at_end() or self.literal(")")
        self.pos = end
        if ends:
            return self.text[start:end]
        self.fault("number", "Invalid number literal")
        return FAIL

    @rule
    def string(self) -> Any:
        start = self.pos
        for quote in ("`", '"'):
            if self.literal(quote):
                self.anything_until(quote)
                if self.literal(quote):
                    text = unquote(self.text[start : self.pos])
                    if text is None:
                        self.fault("string", "invalid syntax", start)
                        return ""
                    return text
                self.fault("string", "Unterminated string literal")
                return FAIL
        return FAIL


# The grammar of expressions.


LONGEST = 16 * 1024
"""The most bytes of an expression."""
DEEPEST = 12
"""The deepest nesting of parentheses and blocks. go-bexpr's own limit is a little lower."""

_TOO_MUCH = "max number of expresssions parsed"
"""go-bexpr's words (and spelling) for an expression that takes its parser too many steps."""

_WITH_VALUE = (
    (Operator.EQUAL, "=="),
    (Operator.NOT_EQUAL, "!="),
    (Operator.IN, "contains"),
    (Operator.NOT_IN, "not contains"),
    (Operator.MATCHES, "matches"),
    (Operator.NOT_MATCHES, "not matches"),
)
_ALONE = (Operator.EMPTY, Operator.NOT_EMPTY, Operator.NIL, Operator.NOT_NIL)


def parse(text: str) -> Expression:
    """The tree of an expression. Raises SyntaxFault."""
    size = len(text.encode(errors="surrogatepass"))
    if size > LONGEST:
        raise SyntaxFault(f"the expression has {size} bytes, at most {LONGEST} are taken")
    parser = _Parser(text)
    expression = parser.input()
    parser.check(expression is not FAIL)
    found: Expression = expression
    return found


class _Parser(Terms):
    def __init__(self, text: str) -> None:
        super().__init__(text)
        self._depth = 0

    def input(self) -> Any:
        self.blanks()
        if self.literal("("):
            self.blanks()
            found = self.or_expression()
            if found is not FAIL:
                self.blanks()
                if self.literal(")"):
                    self.blanks()
                    if self.at_end():
                        return found
        self.pos = 0
        self.blanks()
        found = self.or_expression()
        if found is FAIL:
            return FAIL
        self.blanks()
        return found if self.at_end() else FAIL

    @rule
    def or_expression(self) -> Any:
        if self._depth >= DEEPEST:
            self.fault("grouping", _TOO_MUCH)
            return FAIL
        self._depth += 1
        try:
            return self._or()
        finally:
            self._depth -= 1

    def _or(self) -> Any:
        operands: list[Expression] = []
        while True:
            before = self.pos
            found = self.and_expression()
            if found is FAIL:
                found = self.collection()
                if found is FAIL:
                    break
                operands.append(found)
                end = self.pos
                break  # a block can't be the left side of an "or"
            operands.append(found)
            end = self.pos
            if not (self.words("or") and self.blanks()):
                break
        if not operands:
            self.pos = before
            return FAIL
        self.pos = end
        return operands[0] if len(operands) == 1 else Or(tuple(operands))

    @rule
    def and_expression(self) -> Any:
        operands: list[Expression] = []
        end = self.pos
        while (found := self.not_expression()) is not FAIL:
            operands.append(found)
            end = self.pos
            if not (self.words("and") and self.blanks()):
                break
        if not operands:
            return FAIL
        self.pos = end
        return operands[0] if len(operands) == 1 else And(tuple(operands))

    @rule
    def not_expression(self) -> Any:
        places = [self.pos]
        while self.literal("not") and self.blanks():
            places.append(self.pos)
        for nots in range(len(places) - 1, -1, -1):  # try the longest match first: a selector may also begin with "not"
            self.pos = places[nots]
            found = self.parenthesized()
            if found is not FAIL:
                return Not(found) if nots % 2 else found
        return FAIL

    @rule
    def parenthesized(self) -> Any:
        start = self.pos
        found = unclosed = FAIL
        if self.literal("("):
            self.blanks()
            found = self.or_expression()
            if found is not FAIL:
                self.blanks()
                if self.literal(")"):
                    return found
                unclosed, end = found, self.pos
        self.pos = start
        found = self.match()
        if found is FAIL and unclosed is not FAIL:
            self.pos = end
            self.fault("grouping", "Unmatched parentheses")
        return found

    @rule
    def match(self) -> Any:
        start = self.pos
        selector = self.selector()
        if selector is not FAIL:
            end = self.pos
            for operator, words in _WITH_VALUE:
                if self._operator(words) and (value := self.value()) is not FAIL:
                    return Match(selector, operator, value)
                self.pos = end
            for operator in _ALONE:
                if self.words(*operator.value.split()):
                    return Match(selector, operator)
        self.pos = start
        value = self.value()
        if value is FAIL:
            return FAIL
        for operator in (Operator.IN, Operator.NOT_IN):
            if self.words(*operator.value.split()) and self.blanks():
                selector = self.selector()
                if selector is not FAIL:
                    return Match(selector, operator, value)
                self.fault("match", "Invalid selector")
                return FAIL
        return FAIL

    def _operator(self, words: str) -> bool:
        if words[0] in "=!":
            self.blanks()
            found = self.literal(words)
            self.blanks()
            return found
        return self.words(*words.split()) and self.blanks()

    @rule
    def collection(self) -> Any:
        every = self.literal("all")
        if not (every or self.literal("any")) or not self.blanks():
            return FAIL
        selector = self.selector()
        if selector is FAIL or not (self.words("as") and self.blanks()):
            return FAIL
        binding = self.binding()
        if binding is FAIL:
            return FAIL
        self.blanks()
        if not self.literal("{"):
            return FAIL
        self.blanks()
        inner = self.or_expression()
        if inner is FAIL:
            return FAIL
        self.blanks()
        return Collection(every, selector, binding, inner) if self.literal("}") else FAIL

    @rule
    def binding(self) -> Any:
        if self.literal("_"):
            if self._comma() and (value := self.identifier()) is not FAIL:
                return Binding(value=value)
            return FAIL
        first = self.identifier()
        if first is FAIL:
            return FAIL
        end = self.pos
        if self._comma():
            if self.literal("_"):
                return Binding(index=first)
            second = self.identifier()
            if second is not FAIL:
                return Binding(index=first, value=second)
        self.pos = end
        return Binding(default=first)

    def _comma(self) -> bool:
        self.blanks()
        found = self.literal(",")
        if found:
            self.blanks()
        return found
