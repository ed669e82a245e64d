"""Applies a plan: several changes of namespaces, plugins, classes, rights and volumes, all of them or none.

The state can't undo a change, so every step is first rehearsed on a draft of the state (draft.py, rehearsal.py). The
server that makes a plan rehearses with the same code. The command also says what that server has read (traces.py), and
is refused if another writer has changed any of it.
"""
