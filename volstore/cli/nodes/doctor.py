"""`volstore node doctor`."""

from __future__ import annotations

import os
from pathlib import Path

import click

from volstore.cli.attachments.mount import answer, socket_option
from volstore.cli.common.arguments import SingleDash
from volstore.cli.common.output import Failed, echo, print_json


@click.command(cls=SingleDash, short_help="Check this host, and say what to do.", examples=["volstore node doctor"])
@socket_option
@click.option("--json", "as_json", is_flag=True, help="Print the findings as JSON.")
def doctor(socket_path: Path, as_json: bool) -> None:
    """Check this host, and say what to do about each finding: the kernel, the node agent and its plugins, mount
    propagation, the rights of sockets, the volume plugin, local volumes that hide the registry's, podman's settings,
    and fstab. It needs root, and changes nothing. Exit code 1 if there is a problem; warnings don't count.
    """
    from volstore.node.doctor import PROBLEM, examine

    if os.geteuid() != 0:
        raise Failed("Error: sockets and engines can only be checked as root")
    try:
        status = answer(socket_path, {"Do": "status"})
    except Failed as error:
        status = error.message.removeprefix("Error: ")
    findings = list(examine(status, socket_path))
    if as_json:
        print_json([{name.title(): value for name, value in one._asdict().items()} for one in findings])
    else:
        for one in findings:
            echo(f"{one.state:<8} {one.check}: {one.text}")
            if one.remedy:
                echo(f"{'':<8} To do: {one.remedy}")
    if problems := sum(one.state == PROBLEM for one in findings):
        raise Failed(f"Error: this host has {problems} problem{'s' if problems > 1 else ''}")
