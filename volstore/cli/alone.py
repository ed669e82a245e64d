"""Asks whether the cluster is a registry alone, whose owner shall get no advice about hosts, copies or failover."""

from volstore.client import HttpError, SyncClient
from volstore.terminal.output import failing


def is_alone(client: SyncClient) -> bool:
    """Nomad and servers of 0.8 don't know the question. Raises Failed."""
    with failing("asking whether the cluster has nodes"):
        try:
            return client.get("/v1/status/alone") is True
        except HttpError as error:
            if error.status != 404:
                raise
            return False
