"""Blocking queries: waiters, and what wakes them."""
