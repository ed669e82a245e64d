"""Nomad's filter expressions (go-bexpr): parses them, and compiles them to tests of rows. Pure."""

from volstore.bexpr.compiler import Predicate, compile_filter
from volstore.bexpr.parser import parse
from volstore.bexpr.tree import EvaluationError, FilterError, SyntaxFault

__all__ = ["EvaluationError", "FilterError", "Predicate", "SyntaxFault", "compile_filter", "parse"]
