"""The syntax tree of a filter expression, and the errors of filters."""

from __future__ import annotations

from enum import Enum

from msgspec import Struct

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
