"""The node that `volstore setup server` also sets up if it is given storage."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Any

from volstore.cli_common.output import echo, failing
from volstore.client import SyncClient, segment
from volstore.protocol.join_token import JoinToken, parse_join_token
from volstore.setup.machine import Machine
from volstore.setup.node import NodeSetup
from volstore.setup.storage import storages_of


class OwnNode:
    """`storage` has the values of the plugins' options, and `options` is what further machines type for such storage.
    The methods raise Failed."""

    def __init__(self, machine: Machine, plugins: Sequence[str], storage: Mapping[str, Any], options: str) -> None:
        self._machine, self._plugins, self._storage, self.options = machine, plugins, storage, options
        self._steps(None, "")  # This refuses wrong options before the server is set up.

    def _steps(self, token: JoinToken | None, name: str) -> NodeSetup:
        storages, others = storages_of(self._machine, self._plugins, {**self._storage, "token": token})
        return NodeSetup(self._machine, token, None, name, others, storages)

    def plan(self, name: str) -> None:
        echo(f"Would also make this machine the node {name}, as `volstore setup node {self.options}` does")

    def run(self, server: SyncClient, name: str) -> None:
        """The node joins like any other node. Its join token is never shown, and expires if setup fails."""
        with failing("making a join token for this machine's node"):
            made = server.put("/v1/join/token", {"Role": "node", "TTL": "1h"})
        self._steps(parse_join_token(made["Token"]), name).run()
        with failing("revoking the join token of this machine's node"):
            server.delete(f"/v1/acl/token/{segment(made['AccessorID'])}")
