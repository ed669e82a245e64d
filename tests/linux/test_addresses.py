"""Addresses that move, with the real `ip` and `arping`, in a network namespace of the test's own."""

import asyncio
import shutil
import subprocess
import sys

import pytest

from tests.hosts.csi.world import needs_root
from volstore.linux import addresses

pytestmark = needs_root

_NETWORK = """
echo 0 | tee /proc/sys/net/ipv4/conf/*/promote_secondaries >/dev/null
ip link set lo up; ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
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
    await addresses.announce(address, run)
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


_ALONE = "address flush dev eth0; address add 10.1.0.2/32 dev eth0; route add 10.1.0.1 dev eth0"


@pytest.mark.parametrize(
    ("commands", "given", "server"),
    [
        (f"{_ALONE}; route add 10.1.0.0/16 via 10.1.0.1", "10.1.0.50/24", "10.1.0.3"),
        (f"{_ALONE}; route add 10.1.0.0/24 via 10.1.0.1 metric 100", "10.1.0.50/24", "10.1.0.3"),
        (f"{_ALONE}; route add default via 10.1.0.1", "10.2.0.50/24", "10.2.0.3"),
        ("route add default via 10.0.0.9", "10.0.0.50/16", "10.0.7.3"),
        ("address add 10.3.0.2/16 dev eth1", "10.3.0.50/24", "10.3.0.3"),
        ("route add fd07::/48 via fd00::9", "fd07::50/64", "fd07::3"),
    ],
)
async def test_an_address_never_changes_the_way_to_a_routed_server(run, commands, given, server):
    for command in commands.split(";"):
        await run(["ip", *command.split()])
    way = await run(["ip", "route", "get", server])
    assert await addresses.add(await addresses.place(addresses.parse(f"{given}@eth0"), run), run)
    assert await run(["ip", "route", "get", server]) == way


_PLACED_BESIDE_A_CONNECTION = """
import asyncio, socket, sys
from volstore.linux import addresses
from volstore.hosts.node.frontends.left_addresses import _run
client = socket.socket(); client.setblocking(False); client.connect_ex(("192.0.2.3", 4646))
print(asyncio.run(addresses.place(addresses.parse(sys.argv[1]), _run)))
"""


async def test_a_second_network_on_the_link_keeps_its_prefix_unless_the_host_has_a_peer_in_it(run):
    await run(["ip", "route", "add", "default", "via", "10.0.0.9"])
    await run(["ip", "neighbour", "add", "10.0.0.9", "lladdr", "02:00:00:00:00:09", "dev", "eth0"])
    for given in ("192.0.2.5/24@eth0", "fd05::5/64@eth0"):
        assert str(await addresses.place(addresses.parse(given), run)) == given
    assert await run([sys.executable, "-c", _PLACED_BESIDE_A_CONNECTION, "192.0.2.5/24@eth0"]) == "192.0.2.5/32@eth0\n"


async def test_the_advice_for_a_routed_network_names_the_hook(run):
    await run(["ip", "route", "add", "10.1.0.0/16", "via", "10.0.0.9"])
    with pytest.raises(OSError, match=r"as in 10.1.0.50/32@eth0. That network is routed.*--on-start"):
        await addresses.place(addresses.parse("10.1.0.50/24"), run)


async def listed(run):
    """The addresses of eth0 without the link-local one, the primary one first."""
    return [word for word in (await run(["ip", "-brief", "address", "show", "eth0"])).split()[2:] if word[:4] != "fe80"]


@pytest.mark.parametrize(("moving", "own"), [("10.0.0.50/24", "10.0.0.1/24"), ("fd00::50/64", "fd00::1/64")])
@pytest.mark.parametrize("looks_again", [False, True])
async def test_an_address_that_came_before_the_hosts_own_leaves_alone(run, moving, own, looks_again):
    address = addresses.parse(f"{moving}@eth0")
    gateway = str(address.interface.network[9])
    far = "192.0.2.0/24" if address.interface.version == 4 else "fd01::/64"
    await run(["ip", "address", "flush", "dev", "eth0"])
    await addresses.add(address, run)
    await run(["ip", "address", "add", own, "dev", "eth0", *(["nodad"] if ":" in own else [])])
    await run(["ip", "route", "add", far, "via", gateway])
    if looks_again:
        await addresses.add(address, run)
        assert await listed(run) == [own, moving]
        assert not await addresses.add(address, run)
    await addresses.remove(address, run)
    assert await listed(run) == [own]
    for target in (gateway, far.partition("/")[0]):
        assert f"src {own.partition('/')[0]} " in await run(["ip", "route", "get", target])


@pytest.mark.parametrize("pair", [("192.0.2.5/24", "192.0.2.6/24"), ("fd05::5/64", "fd05::6/64")])
async def test_two_services_in_a_network_without_the_host_leave_one_by_one(run, pair):
    first, second = (addresses.parse(f"{text}@eth0") for text in pair)
    added = [await addresses.add(address, run) for address in (first, second, first, second)]
    assert added == [True, True, False, False]
    await addresses.remove(first, run)
    assert set(await listed(run)) == {"10.0.0.1/24", "fd00::1/64", pair[1]}
    assert "dev eth0" in await run(["ip", "route", "get", str(second.interface.network[9])])


_CONNECTED = """
import asyncio, socket, sys
from volstore.linux import addresses
from volstore.hosts.node.frontends.left_addresses import _run
moving, own = addresses.parse(sys.argv[1]), sys.argv[2]
server = socket.create_server((own, 80), family=socket.AF_INET6 if ":" in own else socket.AF_INET)
clients = [socket.create_connection((own, 80), 5, (source, 0)) for source in (str(moving.interface.ip), own)]
asyncio.run(addresses.remove_for_good(moving, _run))
print([client.getsockopt(socket.SOL_SOCKET, socket.SO_ERROR) != 0 for client in clients])
"""


@pytest.mark.parametrize(("moving", "own"), [("10.0.0.50/24@eth0", "10.0.0.1"), ("fd00::50/64@eth0", "fd00::1")])
async def test_a_connection_from_a_removed_address_ends_instead_of_hanging(run, moving, own):
    await addresses.add(addresses.parse(moving), run)
    assert await run([sys.executable, "-c", _CONNECTED, moving, own]) == "[True, False]\n"


async def test_a_pulled_cable_and_a_lost_device_are_named(run):
    both = [addresses.parse("10.0.0.50/24@eth0")]
    assert await addresses.without_link(both, run) == ""
    await run(["ip", "link", "set", "eth1", "down"])
    assert await addresses.without_link(both, run) == "its address 10.0.0.50 has no link on eth0"
    await run(["ip", "link", "delete", "eth0"])
    assert await addresses.without_link(both, run) == "the device eth0 for its address 10.0.0.50 is gone"
    await addresses.remove(both[0], run)


async def test_a_list_that_a_change_has_interrupted_is_asked_for_again():
    warning = "Dump was interrupted and may be inconsistent.\n"
    whole = '[{"ifname": "eth0", "flags": ["LOWER_UP"]}]'
    outputs = [f"{warning}[]", f"[]\n{warning}", whole, *[f"{warning}[]"] * 5]

    async def run(command):
        return outputs.pop(0)

    wanted = [addresses.parse("10.0.0.50/24@eth0")]
    assert await addresses.without_link(wanted, run) == ""
    with pytest.raises(OSError, match=r"no whole list.*Dump was interrupted"):
        await addresses.without_link(wanted, run)
