"""Describes the options that a plugin adds to `volstore setup node`."""

from __future__ import annotations

from collections.abc import Sequence
from dataclasses import dataclass

import click


@dataclass(frozen=True, slots=True, kw_only=True)
class SetupOptions:
    """A plugin's options. Their values are passed to the function `from_options` in the plugin's setup.py. `help` is a
    paragraph of the command's help.

    With `by_name`, the plugin can also be asked for as `--plugin FOLDER`. `from_options` then gets the argument
    `named`, which says whether that was given.
    """

    options: Sequence[click.Option] = ()
    help: str
    examples: Sequence[str]
    by_name: bool = False
    also_reads: tuple[str, ...] = ()
    """Further values that the plugin's `from_options` gets: those of other plugins' options, and `token`, which is the
    parsed join token."""
