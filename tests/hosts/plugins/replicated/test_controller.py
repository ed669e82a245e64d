"""The controller checks requests, and stores nothing."""

import pytest

from tests.hosts.plugins.lvm.host import MIB, mounted
from volstore.hosts.csi.serving import Refusal

REQUEST = {"name": "db", "capacity_range": {"required_bytes": 9 * MIB}, "volume_capabilities": [mounted()]}


@pytest.mark.parametrize("name", ["db", "../..", "a_tmeta", "Ü" * 9, "x" * 128])
async def test_any_name_gives_an_id_that_copies_can_have(host, name):
    host.ran.clear()
    volume = (await host.calls["CreateVolume"](REQUEST | {"name": name, "parameters": {"hosts": "a,b"}}))["volume"]
    assert (volume["capacity_bytes"], volume["volume_context"], host.ran) == (12 * MIB, {"content": "ext4"}, [])
    assert "_tmeta" not in "".join(await host.provide(volume_id=volume["volume_id"], may_create=True))


@pytest.mark.parametrize(
    ("wrong", "said"),
    [
        ({"volume_content_source": {"volume": {"volume_id": "a"}}}, "no clones"),
        ({"parameters": {"copies": "3"}}, "hosts and no other parameters"),
        ({"volume_capabilities": [mounted("MULTI_NODE_MULTI_WRITER")]}, "one host at a time"),
        ({"capacity_range": {"required_bytes": 2**63 - 1}}, "at most 1 PiB"),
    ],
)
async def test_what_it_cannot_deliver_is_refused(host, wrong, said):
    with pytest.raises(Refusal, match=said):
        await host.calls["CreateVolume"](REQUEST | wrong)
