"""Describes the options that a plugin adds to `volstore setup node`."""

from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass

import click


@dataclass(frozen=True, slots=True, kw_only=True)
class FormerPlugin:
    """What the registry knows about a plugin of a lost host. `storage` is the plugin's property of that name, or a
    placeholder. `attributes` are the node's, and `servers` has the servers' addresses without their ports."""

    id: str
    provider: str
    storage: str
    segments: Mapping[str, str]
    attributes: Mapping[str, str]
    servers: Sequence[str]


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
    again: Callable[[FormerPlugin], Sequence[str]] = lambda former: ()
    """Returns the options that give a fresh host this plugin, or none if the plugin isn't from these options."""
    by_name: bool = False
    also_reads: tuple[str, ...] = ()
    """Further values that the plugin's `from_options` gets: those of other plugins' options, and `token`, which is the
    parsed join token."""
