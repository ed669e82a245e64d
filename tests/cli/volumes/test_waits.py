"""A verb waits for a volume that is leaving its node, in each wording that the servers have for that."""

import pytest

from volstore.cli.volumes import waits
from volstore.client import HttpError


def refused_once(why):
    refusals = [HttpError(409, f"volume in use: db1: {why}")]

    def request():
        if refusals:
            raise refusals.pop()
        return "done"

    return request


@pytest.mark.parametrize(
    "why",
    [
        "node a (n1, up) is unmounting it",
        "it is still being detached from node a (n1, up)",
        "node n1 gets it detached; if that host is off for good: volstore node fence n1",
    ],
)
def test_a_request_is_repeated_while_the_volume_leaves(why, monkeypatch):
    monkeypatch.setattr(waits, "_AGAIN_SECONDS", 0)
    assert waits.once_unmounted(refused_once(why)) == "done"


@pytest.mark.parametrize("why", ["node a (n1, up) has it", "node a (n1, up) is unmounting it (the plugin is dead)"])
def test_a_request_fails_at_once_if_waiting_would_not_help(why):
    with pytest.raises(HttpError):
        waits.once_unmounted(refused_once(why))
