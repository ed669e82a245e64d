"""Helpers that servers, node agents and the command line share. What they tell each other is in volstore/protocol/."""
