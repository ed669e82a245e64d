"""The registry's state machine, pure: no clock, no randomness, no I/O.

fsm.py applies a command to the state (state.py), and commands.py says what a command is. Each resource has a package:
its stored values in rows.py, their indexes in tables.py, and its commands, each with its applier, in commands.py.

Only what fsm.py imports belongs here, because any change to this code needs a new feature level. Problems, cures and
other texts that aren't stored are in volstore/registry/health/.
"""
