"""A holder that disconnects on purpose must leave its handler to the next round."""

import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import PRIMARY, ScriptedHost, orders, replica
from volstore.hosts.node.replicas.drbd import FENCE_PEER

OWNER = orders(owner="own")
OWN, OTHER = OWNER.pair.copies
MOVED = replace(OWNER, pair=replace(OWNER.pair, copies=(OWN, replace(OTHER, address="10.99.0.2"))))


class NotingHost(ScriptedHost):
    def answering(self, minor, agreeing="", sparing=""):
        self.answers = agreeing, sparing
        return super().answering(minor, agreeing, sparing)


@pytest.mark.parametrize("told", [replace(OWNER, apart=True), MOVED], ids=["apart", "new address"])
async def test_the_handler_neither_agrees_nor_refuses_during_the_disconnect(tmp_path, told):
    host = NotingHost(tmp_path, OWNER, PRIMARY)
    host.rounds.tell(replica(told))
    assert (await host.round(), host.answers) == (["disconnect --force=yes"], ("", FENCE_PEER))
