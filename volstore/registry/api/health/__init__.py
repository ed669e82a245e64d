"""Serves what the checks in volstore/registry/health/ find: the report, its metrics, and the counts of safety."""
