"""Nomad's filter expressions (go-bexpr): parses them, and compiles them to tests of rows. Pure."""

from volstore.bexpr.compiler import Predicate, compile_filter
from volstore.bexpr.parser import EvaluationError, FilterError, SyntaxFault, parse

__all__ = ["EvaluationError", "FilterError", "Predicate", "SyntaxFault", "compile_filter", "parse"]
