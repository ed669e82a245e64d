"""What a host asks the servers about a copy, and which answers count as a grant."""

from types import SimpleNamespace
from unittest.mock import AsyncMock

import msgspec
import pytest
from msgspec.structs import replace

from tests.hosts.node.replicas.scripted import EPOCH, orders, replica
from volstore.hosts.node.registry import Refused
from volstore.hosts.node.replicas.arbiter import Arbiter
from volstore.hosts.node.work import RegistryUnavailable
from volstore.protocol.copy_checks import KnownMarks
from volstore.protocol.replicas import ALONE, CopyRequest, Granted, Recall

DISK = {"plugin_id": "p", "external_id": "db"}


def servers(answer):
    given = answer if isinstance(answer, Exception) else SimpleNamespace(text=msgspec.json.encode(answer))
    return SimpleNamespace(identity=SimpleNamespace(id="a"), done=AsyncMock(side_effect=[given]), silent_since=None)


async def test_a_request_names_the_epoch_in_which_the_host_has_decided():
    registry = servers(granted := Granted(epoch=EPOCH + 1, replica=replica(orders(epoch=EPOCH + 2))))
    assert await Arbiter(registry).ask(replica(orders()), "own", ALONE) == granted
    request = CopyRequest(**DISK, copy_id="own", epoch=EPOCH, request=ALONE)
    assert registry.done.call_args.args == ("PUT", "/v1/node/a/copy-request", request)
    assert Arbiter(registry).silent_seconds() == 0


async def test_no_other_answer_is_a_grant():
    assert await Arbiter(servers(Refused(412, "outdated"))).ask(replica(orders()), "own", ALONE) is None
    for answer, error in ((Refused(409, "no"), Refused), ("unknown words", RegistryUnavailable)):
        with pytest.raises(error):
            await Arbiter(servers(answer)).ask(replica(orders()), "own", ALONE)


async def test_servers_in_doubt_get_the_stored_pair_and_not_their_own():
    registry, stored = servers(None), orders(epoch=EPOCH + 5, owner="own").pair
    await Arbiter(registry).recall(replica(replace(orders(), doubted_since=7)), stored)
    assert registry.done.call_args.args == ("PUT", "/v1/node/a/copy-recall", Recall(**DISK, since=7, pair=stored))


async def test_an_answer_that_can_not_be_read_does_not_pass_for_one_without_marks():
    assert await Arbiter(servers(KnownMarks(marks={"own": 7}))).report_checks([]) == {"own": 7}
    with pytest.raises(RegistryUnavailable):
        await Arbiter(servers("unknown words")).report_checks([])
