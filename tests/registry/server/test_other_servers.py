"""A server's note of the other servers follows the members, and outlasts what the server forgets at a restart."""

import asyncio

from cluster.disk import RealDisk
from tests.waiting import eventually
from volstore.common import other_servers
from volstore.registry.server import other_servers as noting


async def test_the_note_keeps_a_member_that_is_silent_and_drops_one_that_has_left(tmp_path):
    other_servers.write(tmp_path, {"silent": "a:1", "moved": "b:1", "gone": "c:1"})
    disk = RealDisk(tmp_path)
    disk.lock()
    others = noting.OtherServers(disk, lambda: {"silent": "", "moved": "[::1]:2", "unheard": ""})
    assert others.addresses() == {"silent": "a:1", "moved": "[::1]:2"}
    task = asyncio.create_task(others.keep_noting())
    try:
        await eventually(lambda: "gone" not in other_servers.read(tmp_path))
    finally:
        task.cancel()
        await asyncio.wait([task])
        disk.close()
    assert other_servers.read(tmp_path) == {"silent": "a:1", "moved": "[::1]:2"}


def test_a_damaged_line_hides_no_other_server(tmp_path):
    (tmp_path / other_servers.FILE).write_bytes(b"s2 a:1\n\n\xff\xfe x\ns3 no-port\ns4 b:1\r\ns5")
    assert other_servers.read(tmp_path) == {"s2": "a:1", "s4": "b:1"}
