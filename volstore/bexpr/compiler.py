"""Compiles a syntax tree, given the shape of rows, to a test of rows. Lookups that don't depend on the row are done
once."""

from __future__ import annotations

from collections.abc import Callable, Mapping
from typing import Any

from volstore.bexpr.errors import EvaluationError, SyntaxFault
from volstore.bexpr.matching import Matcher
from volstore.bexpr.parser import parse
from volstore.bexpr.patterns import MOST_PATTERNS
from volstore.bexpr.shapes import (
    DYNAMIC,
    INT,
    STRING,
    Dynamic,
    Found,
    Getter,
    Missing,
    Nullable,
    Record,
    Sequence,
    Shape,
    Table,
    Variable,
    direct,
    pointer,
    settled,
    walk,
)
from volstore.bexpr.tree import And, Collection, Expression, Match, Not, Operator, Or

MOST_STEPS_OF_ROW = 4000
MOST_STEPS = 10_000_000
"""The most steps of a filter's blocks and patterns: for one row, and for all rows of one answer. A block takes one for
each of its comparisons with each element; a pattern as many as it is large and the text long. One is up to 2 us."""

_COLLECTIONS = (Sequence, Table)

Names = Mapping[str, Variable]
"""The variables of the enclosing blocks. Each is one object for all rows, because rows are tested one by one."""
Test = Callable[[Any], bool]


class Steps:
    """Counts the steps of a filter's blocks and patterns: for the present row, and for the whole answer."""

    __slots__ = ("answer", "row")

    def __init__(self) -> None:
        self.row = 0
        self.answer = [0]

    def take(self, steps: int) -> None:
        self.row += steps
        self.answer[0] += steps
        if self.row > MOST_STEPS_OF_ROW:
            raise EvaluationError(f"the filter's blocks and patterns take over {MOST_STEPS_OF_ROW} steps for a row")
        if self.answer[0] > MOST_STEPS:
            raise EvaluationError(f"the filter's blocks and patterns take over {MOST_STEPS} steps")


class Predicate:
    """A compiled filter. `comparisons`: the most that a row needs, without blocks. `is_costly`: it has blocks or
    patterns."""

    __slots__ = ("_steps", "_test", "comparisons", "is_costly")

    def __init__(self, test: Test, steps: Steps, comparisons: int, *, is_costly: bool) -> None:
        self.is_costly = is_costly
        self._test = test
        self._steps = steps
        self.comparisons = comparisons

    def begin(self) -> Callable[[Any], bool]:
        """The test function for the rows of one answer. It raises EvaluationError. Each answer counts its own steps, so
        one filter can serve several answers at a time.
        """
        test, steps, spent = self._test, self._steps, [0]

        def tested(row: Any) -> bool:
            steps.row, steps.answer = 0, spent
            return test(row)

        return tested


def compile_filter(text: str, shape: Record) -> Predicate:
    """Raises SyntaxFault. An unknown field or a bad value raises only when a row is tested, as in go-bexpr."""
    steps = Steps()
    compiler = _Compiler(shape, steps)
    test = compiler.compiled(parse(text), {})
    return Predicate(test, steps, compiler.comparisons, is_costly=bool(compiler.blocks or compiler.patterns))


class _Compiler:
    def __init__(self, shape: Record, steps: Steps) -> None:
        self._shape = shape
        self._steps = steps
        self.comparisons = self.blocks = self.patterns = 0

    def compiled(self, node: Expression, names: Names) -> Test:
        match node:
            case Not():
                operand = self.compiled(node.operand, names)
                return lambda row: not operand(row)
            case And():
                return self._all([self.compiled(operand, names) for operand in node.operands])
            case Or():
                return self._any([self.compiled(operand, names) for operand in node.operands])
            case Match():
                return self._match(node, names)
            case Collection():
                return self._collection(node, names)

    @staticmethod
    def _all(tests: list[Test]) -> Test:
        def every(row: Any) -> bool:
            for test in tests:  # noqa: SIM110 (a generator for each row costs more than the tests)
                if not test(row):
                    return False
            return True

        return every

    @staticmethod
    def _any(tests: list[Test]) -> Test:
        def either(row: Any) -> bool:
            for test in tests:  # noqa: SIM110
                if test(row):
                    return True
            return False

        return either

    def _match(self, node: Match, names: Names) -> Test:
        self.comparisons += 1
        self.patterns += node.operator in (Operator.MATCHES, Operator.NOT_MATCHES)
        if self.patterns > MOST_PATTERNS:
            raise SyntaxFault(f"a filter may have {MOST_PATTERNS} patterns (matches); one may have several parts: a|b")
        test, path, absent = Matcher(node, self._steps.take), node.selector.path, node.operator.if_absent
        look = self._looking(path, names)

        def looked_up(row: Any) -> bool:
            try:
                found = look(row)
            except Missing:
                return absent
            return test.of(*found)

        known = self._direct(path, names)
        if known is None or isinstance(known[0], Nullable | Dynamic):
            return looked_up
        prepared, get = test.prepared(known[0]), known[1]

        def directly(row: Any) -> bool:
            try:
                value = get(row)
            except (LookupError, TypeError):
                return looked_up(row)
            return prepared(value)

        return directly

    def _direct(self, path: tuple[str, ...], names: Names) -> tuple[Shape, Getter] | None:
        """As `shapes.direct`, beginning at the row, or at the path's variable."""
        variable = names.get(path[0])
        if variable is None:
            return direct(self._shape, path)
        known = direct(variable.known, path[1:])
        if known is None:
            return None
        shape, get = known
        return shape, lambda row: get(variable.value)

    def _looking(self, path: tuple[str, ...], names: Names) -> Callable[[Any], Found]:
        """A function that follows the path step by step, from the row or a variable. Errors have Nomad's texts."""
        root, variable, rest = self._shape, names.get(path[0]), path[1:]
        if variable is None:
            return lambda row: walk((root, row), path)

        def from_name(row: Any) -> Found:
            found = variable.shape, variable.value
            if not rest:
                return found
            if variable.base is None:
                raise EvaluationError(
                    f"/{path[0]} references a {variable.shape.type_name} so {pointer(path)} is invalid"
                )
            return walk(found, rest, variable)

        return from_name

    def _settled(self, path: tuple[str, ...], names: Names) -> Callable[[Any], Found]:
        """As `_looking`, without pointers and dynamic shapes at its end."""
        look, known = self._looking(path, names), self._direct(path, names)
        if known is None or isinstance(known[0], Nullable | Dynamic):
            return lambda row: settled(*look(row))
        shape, get = known

        def found(row: Any) -> Found:
            try:
                return shape, get(row)
            except (LookupError, TypeError):
                return settled(*look(row))

        return found

    def _collection(self, node: Collection, names: Names) -> Test:
        binding, every, path = node.binding, node.every, node.selector.path
        known = self._direct(path, names)
        default, place, element = _variables(DYNAMIC if known is None else known[0])
        bound = {binding.default: default, binding.index: place, binding.value: element}
        bound.pop("", None)
        before = self.comparisons
        inner = self.compiled(node.inner, {**names, **bound})
        steps, self.comparisons = max(self.comparisons - before, 1), before
        self.blocks += 1
        look, take, outer = self._settled(path, names), self._steps.take, names.get(path[0])
        same = bool(binding.index) and binding.index == binding.value

        def over(row: Any) -> bool:
            try:
                shape, value = look(row)
            except Missing:
                return every
            if not isinstance(shape, _COLLECTIONS):
                raise EvaluationError(f"{node.selector} is not a list or a map")
            if not value:
                return every
            table = isinstance(shape, Table)
            place.shape = STRING if table else INT
            element.shape, element.base = shape.item, path if outer is None else (*outer.path, *path[1:])
            default.shape, default.base = (place if table else element).shape, None if table else element.base
            for key, member in value.items() if table else enumerate(value):
                take(steps)
                if same:
                    raise EvaluationError(
                        f'"{binding.index}" cannot be used as a placeholder for both the index and the value'
                    )
                place.value = element.key = default.key = key
                element.value = member
                default.value = key if table else member
                if inner(row) is not every:
                    return not every
            return every

        return over


def _variables(shape: Shape) -> tuple[Variable, Variable, Variable]:
    """The variables of a block over a list or map: its only one (`as x`), the index or key, and the member."""
    while isinstance(shape, Nullable):
        shape = shape.target
    if isinstance(shape, Table):
        return Variable(STRING), Variable(STRING), Variable(shape.item)
    if isinstance(shape, Sequence):
        return Variable(shape.item), Variable(INT), Variable(shape.item)
    return Variable(DYNAMIC), Variable(DYNAMIC), Variable(DYNAMIC)
