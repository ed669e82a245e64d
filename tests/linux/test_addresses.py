"""Addresses that move, with the real `ip` and `arping`, in a network namespace of the test's own."""

import asyncio
import shutil
import subprocess

import pytest

from tests.csi.world import needs_root
from volstore.linux import addresses

pytestmark = [needs_root, pytest.mark.slow]

_NETWORK = """
ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
ip address add 10.0.0.1/24 dev eth0; ip address add fd00::1/64 dev eth0 nodad
echo; read never
"""


@pytest.fixture
def run():
    for name in ("ip", "arping", "ndptool"):
        if shutil.which(name) is None:
            pytest.skip(f"there is no {name}")
    keep = ["unshare", "-n", "sh", "-ec", _NETWORK]
    with subprocess.Popen(keep, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as keeper:
        assert keeper.stdout.readline() == b"\n"

        def inside(command):
            return subprocess.check_output(["nsenter", "-t", str(keeper.pid), "-n", *command], text=True, timeout=60)

        yield lambda command: asyncio.to_thread(inside, command)


@pytest.mark.parametrize(("moving", "own"), [("10.0.0.50/24", "10.0.0.1/24"), ("fd00::50/64", "fd00::1/64")])
async def test_an_address_comes_and_goes_and_the_hosts_own_is_never_touched(run, moving, own):
    address = await addresses.place(addresses.parse(moving), run)
    assert str(address) == f"{moving}@eth0"
    assert [await addresses.add(address, run), await addresses.add(address, run)] == [True, False]
    await run(addresses.announcement(address))
    assert await addresses.place(addresses.parse(moving), run) == address  # a killed run may have left it
    with pytest.raises(OSError, match="own address on eth0"):
        await addresses.place(addresses.parse(own), run)
    for each in (address, address, addresses.parse(f"{own}@eth0")):
        await addresses.remove(each, run)
    left = (await run(["ip", "-brief", "address"])).split()
    assert (moving in left, own in left) == (False, True)


async def test_an_address_needs_a_device(run):
    for text, said in (("192.0.2.5/24", "name the device"), ("10.0.0.50/24@eth9", "there is no network device eth9")):
        with pytest.raises(OSError, match=said):
            await addresses.place(addresses.parse(text), run)
