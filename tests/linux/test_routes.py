"""Which addresses a host has, asked in a network namespace of its own."""

import os
import shutil
import subprocess
import sys

import pytest

_NETWORK = """
echo $1 | tee /proc/sys/net/ipv4/ip_nonlocal_bind >/proc/sys/net/ipv6/ip_nonlocal_bind; shift
ip link set lo up; ip link add eth0 type veth peer name eth1; ip link set eth0 up; ip link set eth1 up
ip address add 10.0.0.1/24 dev eth0; ip address add 10.0.0.2/24 dev eth0
ip address add fd00::1/64 dev eth0 nodad; ip address add fd00::2/64 dev eth0 nodad preferred_lft 0
ip route add blackhole fd01::/64; ip route add prohibit fd02::/64; ip route add unreachable fd03::/64
exec "$@"
"""
_ASKING = "import sys; from volstore.linux.routes import has_address; print(*filter(has_address, sys.argv[1:]))"
OWN = ["10.0.0.1", "10.0.0.2", "fd00::1", "fd00:0::2"]
FOREIGN = ["10.0.0.3", "10.0.0.255", "10.9.0.1", "fd00::3", "fd01::1", "fd02::1", "fd03::1", "fd04::1"]


@pytest.mark.parametrize("binds_any", ["0", "1"])
def test_a_host_has_only_its_own_addresses_even_if_it_may_bind_any(binds_any):
    if os.geteuid() or shutil.which("ip") is None:
        pytest.skip("there is no root, or no ip")
    command = ["unshare", "-n", "sh", "-ec", _NETWORK, "-", binds_any, sys.executable, "-c", _ASKING, *OWN, *FOREIGN]
    assert subprocess.check_output(command, text=True, timeout=60).split() == OWN
