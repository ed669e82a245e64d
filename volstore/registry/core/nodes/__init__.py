"""Nodes, the plugins that they report, drains and eligibility, and node pools."""
