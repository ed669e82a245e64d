"""The commands and a few rules of earlier releases. Nothing here decides what a fully upgraded cluster does.

commands.py has the commands that only old logs hold, and only the decoder (codec.py) imports that file. The live
command has the plain name, and its predecessors end in V1, V2 and so on. The log stores only a command's tag, so a
class may be renamed.

Each other file has the old rules of one subject. Most old rules are not here, but in the live appliers, which choose
between an old and a new rule with `state.has` (store/levels.py).
"""
