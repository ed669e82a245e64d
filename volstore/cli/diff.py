"""`volstore operator diff`: what changed between two backups, or two moments."""

from __future__ import annotations

from pathlib import Path
from typing import TYPE_CHECKING

import click

from volstore.cli.arguments import SingleDash, connected
from volstore.cli.output import Failed, complain, echo, failing, print_json, table
from volstore.cli.snapshot import fetch
from volstore.client import SyncClient

if TYPE_CHECKING:
    from volstore.core.state import State

NOW = "now"


@click.command(cls=SingleDash, short_help="Show what changed between two backups, or two moments.")
@click.argument("before", metavar="A")
@click.argument("after", metavar="B", default=NOW)
@click.option("--backup-key-file", metavar="FILE", type=click.Path(path_type=Path), help="Opens encrypted backups.")
@click.option("--json", "as_json", is_flag=True, help="Print JSON.")
@connected
def diff(client: SyncClient, before: str, after: str, backup_key_file: Path | None, as_json: bool) -> None:
    """Show what was added, removed, changed, claimed and released from A to B.

    Each is the file of a backup, an age (2h), a time (14:05), an index, or "now" (without B). Secrets are never shown.
    """
    from volstore.backup.differences import differences

    found = list(differences(*(read_state(client, which, backup_key_file) for which in (before, after))))
    if as_json:
        print_json([{name.capitalize(): value for name, value in one._asdict().items()} for one in found])
    elif found:
        table(["Kind", "Name", "Change", "Detail"], found)
    else:
        echo("Nothing differs")


def read_state(client: SyncClient, which: str, key_file: Path | None) -> State:
    """The state from a backup file, or at a moment. Raises Failed."""
    from volstore.agent.keys import KeysError, backup_keyring
    from volstore.backup.archive import BadBackup, unpack
    from volstore.backup.sealed import BackupKeys
    from volstore.core.state import State

    file = Path(which)
    try:
        if file.is_file():
            content = file.read_bytes()
        else:
            with failing(f"reading the state as of {which}"):
                content, _, lacks = fetch(client, None if which == NOW else which, transient=True)
            if lacks:
                complain(f"Warning: {lacks}")
        meta, state = unpack(content)
        return State.restored([BackupKeys(backup_keyring(key_file)).opened(meta, state)])
    except (BadBackup, KeysError, OSError, ValueError) as error:
        raise Failed(f"Error reading {which}: {error}") from None
