"""`volstore node fence-device`: how each host is powered off."""

from __future__ import annotations

import re
from collections.abc import Iterable
from typing import Any

import click

from volstore.cli.common.arguments import Group, connected, output_options, read_file, reading
from volstore.cli.common.output import Failed, Form, complain, echo, failing, fields, table
from volstore.cli.common.paging import Paging, list_options
from volstore.cli.nodes.drain import whole_node_id
from volstore.client import SyncClient, segment


@click.group("fence-device", cls=Group)
def fence_device() -> None:
    """Manage how hosts are powered off for automatic failover."""


_NODE = click.argument("node", metavar="NODE")
_UNCLEAR = {
    "'.*'": "single quotes",
    "[“”„‘’].*[“”‘’]": "curly quotes",
    r'(?!".*"$).*\s#.*': "a # after a space, which may begin a comment",
}


def _path(client: SyncClient, node: str) -> str:
    return f"/v1/node/{segment(whole_node_id(client, node))}/fence-device"


@fence_device.command(
    "set",
    examples=["volstore node fence-device set db-a fence_ipmilan ip=10.0.9.1 lanplus=1 --options-file bmc-login.txt"],
)
@_NODE
@click.argument("program", metavar="PROGRAM")
@click.argument("options", metavar="[NAME=VALUE]...", nargs=-1)
@click.option("--options-file", metavar="FILE", help='More options, one on each line ("-" is stdin): for passwords.')
@connected
def set_device(client: SyncClient, node: str, program: str, options: tuple[str, ...], options_file: str | None) -> None:
    """Set the fence program that powers NODE's host off, with all its options.

    Other hosts run it, from their agents' fence_dir. They check it at once; `status` shows the result.
    """
    given = [(f"argument {number}", text) for number, text in enumerate(options, 3)]
    if options_file is not None:
        given += _lines(*read_file(options_file))
    body = {"Program": program, "Options": _options(given)}
    with failing("setting fence device"):
        client.put(_path(client, node), body)
        failover = client.get("/v1/operator/failover")
    echo(f"Node {node} is powered off by {program} when it must be fenced")
    if failover["Paused"]:
        complain(f"Warning: failover is paused ({failover['Reason']}): volstore operator failover resume")


def _lines(text: str, source: str) -> list[tuple[str, str]]:
    """The options of a file, as `_options` takes them. Raises Failed if a password might be misread."""
    lines = ((number, line.strip()) for number, line in enumerate(text.split("\n"), 1))
    found = [(f"{source}, line {number}", line) for number, line in lines if line and not line.startswith("#")]
    if not found:  # as after a failed export: the device would lose its password
        raise Failed(f"Error reading the options: {source} has none")
    for place, line in found:
        value = line.partition("=")[2].strip()
        for pattern, what in _UNCLEAR.items():
            if re.fullmatch(pattern, value):
                raise Failed(
                    f"Error reading the options: {place}: the value has {what}; write the value alone between "
                    'straight double quotes (")'
                )
    return found


def _options(given: Iterable[tuple[str, str]]) -> dict[str, str]:
    """`given`: each option's place and text. An error names only the place, as the text may be a password."""
    options: dict[str, str] = {}
    for place, text in given:
        name, separator, value = (part.strip() for part in text.partition("="))
        if not separator or not name:
            raise Failed(f"Error reading the options: {place}: write it as NAME=VALUE")
        if name in options:
            raise Failed(f"Error reading the options: {place}: this option is given twice")
        options[name] = value[1:-1] if len(value) > 1 and value[0] == value[-1] == '"' else value
    return options


@fence_device.command("list", examples=["volstore node fence-device list"])
@list_options
@output_options
@reading
def list_devices(client: SyncClient, paging: Paging, form: Form) -> None:
    """List the fence devices, and whether they would work."""
    with failing("querying fence devices"):
        found = paging.fetch(client, "/v1/fence-devices")
    if form.prints(found):
        return
    if found:
        table(["Node", "Program", "Health"], [[one["NodeName"], one["Program"], _health(one)] for one in found])
    else:
        echo("No fence devices")


def _health(device: dict[str, Any]) -> str:
    checked = any(check["Result"] for check in device["Checks"])
    return str(device["Problem"]) or ("works" if checked else "not checked yet")


@fence_device.command(examples=["volstore node fence-device status db-a"])
@_NODE
@output_options
@reading
def status(client: SyncClient, node: str, form: Form) -> None:
    """Show a node's fence device, and its last checks."""
    with failing("querying fence device"):
        found = client.get(_path(client, node))
    if form.prints(found):
        return
    fields(
        [
            ("Node", found["NodeName"]),
            ("Program", found["Program"]),
            ("Options", ", ".join(found["OptionNames"])),
            ("Health", _health(found)),
        ]
    )
    if found["Checks"]:
        echo()
        rows = [[one["NodeName"], one["Time"] and f"{one['Time'][:19]}Z", one["Result"]] for one in found["Checks"]]
        table(["Checked By", "Time", "Result"], rows)


@fence_device.command(examples=["volstore node fence-device delete db-a"])
@_NODE
@connected
def delete(client: SyncClient, node: str) -> None:
    """Remove a node's fence device. It keeps the automatic volumes that it has, and gets no others."""
    with failing("deleting fence device"):
        client.delete(_path(client, node))
    echo(f"Node {node} has no fence device")
