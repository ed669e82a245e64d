"""Answers "what is wrong?": the list of checks, and the report and the metrics that follow from that list."""
