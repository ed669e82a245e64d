"""The comparison operators, by the value's type, with go-bexpr's errors for unsupported types."""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from operator import eq
from typing import Any

from volstore.bexpr.errors import EvaluationError
from volstore.bexpr.literals import COERCIONS, Unconvertible, quote
from volstore.bexpr.patterns import BadPattern, compile_pattern
from volstore.bexpr.shapes import STRING, Dynamic, Nullable, Record, Scalar, Sequence, Shape, Table, settled
from volstore.bexpr.tree import Match, Operator

_NEGATED = {
    Operator.NOT_EQUAL: Operator.EQUAL,
    Operator.NOT_IN: Operator.IN,
    Operator.NOT_EMPTY: Operator.EMPTY,
    Operator.NOT_NIL: Operator.NIL,
    Operator.NOT_MATCHES: Operator.MATCHES,
}

Test = Callable[[Any], bool]
Take = Callable[[int], None]
"""Counts steps of a row. Raises EvaluationError if they are too many."""
_UNCOUNTED = 4000
"""A pattern's size times the text's bytes, up to which its steps aren't worth counting: 80 us."""


class Matcher:
    """One comparison. It converts its value once for each type."""

    def __init__(self, node: Match, take: Take) -> None:
        self._take = take
        self._raw = node.value
        self._selector = str(node.selector)
        self._operator = _NEGATED.get(node.operator, node.operator)
        self._negated = node.operator in _NEGATED
        self._tests: dict[Shape, Test] = {}

    def prepared(self, shape: Shape) -> Test:
        """The test of values of one shape, which is neither a pointer nor dynamic. Its outcome is the same each time,
        even if that is an error.
        """
        test = self._tests.get(shape)
        if test is None:
            test = self._tests[shape] = self._negating(self._made(shape))
        return test

    def of(self, shape: Shape, value: Any) -> bool:
        """Whether a value matches. Raises EvaluationError."""
        if self._operator is Operator.NIL and isinstance(shape, Nullable):
            return (value is None) is not self._negated
        shape, value = settled(shape, value)
        return self.prepared(shape)(value)

    def _negating(self, test: Test) -> Test:
        return (lambda value: not test(value)) if self._negated else test

    def _made(self, shape: Shape) -> Test:
        try:
            match self._operator:
                case Operator.EQUAL:
                    return self._equal(shape)
                case Operator.IN:
                    return self._in(shape)
                case Operator.EMPTY:
                    if isinstance(shape, Sequence | Table) or shape == STRING:
                        return lambda value: not value
                    raise self._cannot("is-empty", shape)
                case Operator.NIL:
                    if isinstance(shape, Sequence | Table):
                        return lambda value: not value
                    if shape.kind == "invalid" or isinstance(shape, Record):
                        return lambda value: value is None
                    raise self._cannot("is-nil", shape)
                case _:
                    return self._matches(shape)
        except EvaluationError as error:
            return _failing(str(error))

    def _cannot(self, operation: str, shape: Shape) -> EvaluationError:
        return EvaluationError(
            f"cannot perform {operation} operations on type {shape.kind} for selector: {quote(self._selector)}"
        )

    def _coerced(self, kind: str) -> Any:
        try:
            return COERCIONS[kind](self._raw)
        except Unconvertible as error:
            raise EvaluationError(f"error getting match value in expression: {error}") from error

    def _equal(self, shape: Shape) -> Test:
        if not isinstance(shape, Scalar) or shape.kind not in COERCIONS:
            raise EvaluationError("unable to find suitable primitive comparison function for matching")
        return partial(eq, self._coerced(shape.kind))

    def _in(self, shape: Shape) -> Test:
        raw = self._raw
        match shape:
            case Table():
                return lambda value: bool(value) and raw in value
            case Sequence():
                return self._among(shape.item)
            case Scalar() if shape == STRING:
                return lambda value: raw in value
            case Scalar() if shape.kind in COERCIONS:
                self._coerced(shape.kind)
        raise self._cannot("in/contains", shape)

    def _among(self, item: Shape) -> Test:
        while isinstance(item, Nullable):
            item = item.target
        if isinstance(item, Dynamic):
            return self._among_any
        if not isinstance(item, Scalar):
            raise EvaluationError('unable to find suitable primitive comparison function for "in" comparison')
        wanted = self._coerced(item.kind)
        return lambda value: bool(value) and wanted in value

    def _among_any(self, value: Any) -> bool:
        """For elements of any type. Those to whose type the filter's value can't be converted are skipped."""
        for element in value or ():
            shape, _ = settled(Dynamic(), element)
            if shape.kind not in COERCIONS:
                raise EvaluationError(
                    'unable to find suitable primitive comparison function for "in" comparison in interface slice: '
                    f"{shape.kind}"
                )
            try:
                if COERCIONS[shape.kind](self._raw) == element:
                    return True
            except Unconvertible:
                continue
        return False

    def _matches(self, shape: Shape) -> Test:
        if shape != STRING:
            raise EvaluationError(f"value of type {shape.type_name} is not convertible to []byte")
        try:
            pattern = compile_pattern(self._raw)
            search, size = pattern
        except BadPattern as error:
            raise EvaluationError(str(error)) from None
        take = self._take

        def found(value: str) -> bool:
            text = value.encode(errors="surrogatepass")
            if size * len(text) > _UNCOUNTED:
                take(pattern.steps(text))
            return search(text)

        return found


def _failing(text: str) -> Test:
    def fails(value: Any) -> bool:
        raise EvaluationError(text)

    return fails
