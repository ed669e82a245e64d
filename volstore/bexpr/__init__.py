"""An import path that releases offered. The code is in `volstore.formats.filter`."""

from volstore.formats.filter import EvaluationError, FilterError, Predicate, SyntaxFault, compile_filter, parse

__all__ = ["EvaluationError", "FilterError", "Predicate", "SyntaxFault", "compile_filter", "parse"]
