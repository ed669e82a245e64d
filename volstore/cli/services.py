"""`volstore service`: the owner's commands for the services that `volstore run` keeps running."""

from __future__ import annotations

import click

from volstore.cli.attachments.units import install, uninstall
from volstore.cli_common.arguments import Group


@click.group(cls=Group, commands=[install, uninstall])
def service() -> None:
    """Install, list, stop and start services that fail over."""
