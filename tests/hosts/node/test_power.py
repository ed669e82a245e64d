"""What the answers of fence devices prove: groups, suspended guests, and Debian's real fence agents on loopback."""

import shutil
import socket
import subprocess
import threading
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests import vcenter
from tests.process.agents import until
from volstore.hosts.node import power
from volstore.hosts.node.plugins.fence_programs import FencePrograms, FenceResult
from volstore.protocol.work import FenceDevice, Switch

REAL = FencePrograms(Path("/usr/sbin"))


def device(*groups):
    return FenceDevice(node_id="n", program=groups[0][0].program, groups=list(map(list, groups)))


def outlet(plug, program="fence_apc", **more):
    return Switch(program=program, options={"plug": plug}, **more)


async def switch_off(programs, *groups, seconds=600, was_cut=False):
    return await power.PowerCut(programs, device(*groups), lambda: seconds, was_cut=was_cut).run()


class Outlets:
    """`answers` overrides what an outlet answers to an action."""

    def __init__(self, answers=None, **states):
        self.states, self.answers, self.asked = states, answers or {}, []

    async def run(self, switch, action, seconds):
        plug = switch.options["plug"]
        self.asked.append(f"{action} {plug}")
        if self.asked[-1] in self.answers:
            return self.answers[self.asked[-1]]
        if action != "status":
            self.states[plug] = action
        return FenceResult(self.states[plug])


async def test_all_devices_of_a_group_are_off_at_the_same_time():
    outlets = Outlets(a="on", b="on")
    assert await switch_off(outlets, [outlet("a"), outlet("b")]) == FenceResult(
        "off", "fence_apc and fence_apc switched it off"
    )
    assert outlets.asked == ["status a", "status b", "off a", "off b", "status a", "status b"]


async def test_nothing_of_a_group_is_switched_while_one_of_its_devices_is_dead():
    outlets = Outlets({"status b": FenceResult("failed", "no route")}, a="on")
    found = await switch_off(outlets, [outlet("a"), outlet("b")])
    assert (found, outlets.states) == (FenceResult("failed", "fence_apc (group 1, device 2): no route"), {"a": "on"})


async def test_the_next_group_is_tried_and_a_hung_off_is_remembered():
    outlets = Outlets({"off a": FenceResult("failed", "it hangs", unanswered=True)}, a="on", b="on")
    found = await switch_off(outlets, [outlet("a", "fence_ipmilan")], [outlet("b")])
    assert found == FenceResult("off", "fence_apc switched it off", unanswered=True)


@pytest.mark.parametrize("stuck", "ab")
async def test_a_device_that_still_says_on_spoils_the_proof_of_its_group(stuck):
    outlets = Outlets({f"off {stuck}": FenceResult("off")}, a="on", b="on")
    assert (await switch_off(outlets, [outlet("a"), outlet("b")])).result == "on"


async def test_a_check_fails_if_any_device_does():
    outlets = Outlets({"status b": FenceResult("failed", "no route")}, a="on")
    assert (await power.check(outlets, device([outlet("a")], [outlet("b")]))).result == "failed"


async def test_nothing_is_switched_after_the_lease():
    outlets = Outlets(a="on")
    assert ((await switch_off(outlets, [outlet("a")], seconds=0)).result, outlets.states) == ("failed", {"a": "on"})


@pytest.mark.parametrize(
    ("switch", "was_cut", "woken"),
    [
        (outlet("a", "fence_virsh"), False, True),
        (outlet("a", "fence_apc_snmp"), False, True),
        (outlet("a", "fence_amt"), False, True),
        (outlet("a", "fence_virsh", never_suspended=True), False, False),
        (outlet("a", "fence_virsh"), True, False),
        (outlet("a", "fence_ipmilan"), False, False),
    ],
)
async def test_off_already_is_a_proof_only_where_it_means_no_power(switch, was_cut, woken):
    outlets = Outlets(a="off")
    assert ((await switch_off(outlets, [switch], was_cut=was_cut)).result, "on a" in outlets.asked) == ("off", woken)


async def test_a_program_that_always_says_off_proves_nothing():
    outlets = Outlets({"status a": FenceResult("off")}, a="on")
    assert "may mean suspended" in (await switch_off(outlets, [outlet("a", "fence_virsh")])).message


async def test_a_guest_that_is_suspended_between_status_and_off_is_not_off():
    outlets = Outlets({"off a": FenceResult("off", already=True)}, a="on")
    assert "found nothing to switch off" in (await switch_off(outlets, [outlet("a", "fence_virsh")])).message


@pytest.mark.parametrize(("states", "result"), [("on on on", "on"), ("on on off", "off")])
async def test_a_check_says_off_if_any_whole_group_does(states, result):
    outlets = Outlets(**dict(zip("abc", states.split(), strict=True)))
    assert await power.check(outlets, device([outlet("a"), outlet("b")], [outlet("c")])) == FenceResult(result)


async def test_a_check_names_an_outlet_that_is_off_alone():
    """If that is an unused outlet, its group would confirm a fence while the host's real second supply has power."""
    found = await power.check(Outlets(a="off", b="on"), device([outlet("a"), outlet("b")]))
    assert (found.result, '(group 1, device 1): it says "off" while' in found.message) == ("failed", True)


# Real fence agents.


def needs(*programs):
    for program in programs:
        if shutil.which(program, path="/usr/sbin:/usr/bin") is None:
            pytest.skip(f"there is no {program}")


@pytest.fixture
def guest(tmp_path):
    """The device of the virtual machine whose state is in the file `vm`."""
    needs("fence_vmware_rest")
    with vcenter.server(tmp_path) as server:
        threading.Thread(target=server.serve_forever, args=[0.05]).start()
        options = {"ip": "127.0.0.1", "ipport": str(server.server_port), "username": "u", "password": "p", "plug": "vm"}
        yield Switch(program="fence_vmware_rest", options=options | {"shell_timeout": "60"}, status_seconds=90)
        server.shutdown()


@pytest.mark.parametrize(("state", "calls"), [(vcenter.ON, "stop vm\n"), (vcenter.SUSPENDED, "start vm\nstop vm\n")])
async def test_fence_vmware_rest_really_ends_a_guest(guest, tmp_path, state, calls):
    (tmp_path / "vm").write_text(state)
    assert (await switch_off(REAL, [guest])).result == "off"
    assert ((tmp_path / "calls").read_text(), (tmp_path / "vm").read_text()) == (calls, vcenter.OFF)


async def test_a_suspended_guest_that_cannot_be_resumed_waits_for_a_person(guest, tmp_path):
    (tmp_path / "vm").write_text(vcenter.SUSPENDED)
    (tmp_path / "vm.refuses-start").touch()
    found = await switch_off(REAL, [guest])
    assert (found.result, "may mean suspended" in found.message) == ("failed", True)


async def test_a_misspelt_option_is_reported_before_anything_is_switched(guest, tmp_path):
    (tmp_path / "vm").write_text(vcenter.ON)
    misspelt = Switch(program=guest.program, options=guest.options | {"api_pth": "/rest"}, status_seconds=90)
    found = await switch_off(REAL, [misspelt])
    assert found == FenceResult("failed", "it doesn't know the option api_pth: see man fence_vmware_rest")
    assert not (tmp_path / "calls").exists()


@pytest.fixture
def bmc(tmp_path):
    """The device of OpenIPMI's simulator, whose power is in the file `power`."""
    needs("fence_ipmilan", "ipmitool", "ipmi_sim")
    with socket.socket(type=socket.SOCK_DGRAM) as probe:
        probe.bind(("127.0.0.1", 0))
        port = probe.getsockname()[1]
    (tmp_path / "power").write_text("1\n")
    (tmp_path / "switch").write_text(
        f'case "$*" in "get power") echo power:$(cat {tmp_path}/power);;\n'
        f'"set power "*) echo $3 > {tmp_path}/power;; esac'
    )
    (tmp_path / "lan.conf").write_text(
        f'name "bmc"\nset_working_mc 0x20\nstartlan 1\naddr 127.0.0.1 {port}\npriv_limit admin\n'
        f"allowed_auths_admin md5\nguid a123456789abcdefa123456789abcdef\nendlan\n"
        f'chassis_control "sh {tmp_path}/switch"\nuser 2 true "admin" "secret" admin 10 md5\n'
    )
    (tmp_path / "bmc.emu").write_text(
        "mc_setbmc 0x20\nmc_add 0x20 0 no-device-sdrs 0x23 9 8 0x9f 0x1291 0xf02\nmc_enable 0x20\n"
    )
    with subprocess.Popen(["ipmi_sim", "-n", "-c", "lan.conf", "-f", "bmc.emu", "-s", "."], cwd=tmp_path) as simulator:
        login = {"lanplus": "1", "cipher": "3", "username": "admin", "password": "secret", "power_wait": "0"}
        yield Switch(
            program="fence_ipmilan", options={"ip": "127.0.0.1", "ipport": str(port), **login}, status_seconds=90
        )
        simulator.kill()


async def test_fence_ipmilan_switches_off_and_on_again(bmc, tmp_path):
    await until(lambda: f":{int(bmc.options['ipport']):04X} " in Path("/proc/net/udp").read_text())
    assert await switch_off(REAL, [bmc]) == FenceResult("off", "fence_ipmilan switched it off")
    assert (tmp_path / "power").read_text() == "0\n"
    assert await power.switch_on(REAL, device([bmc]), [bmc]) == FenceResult("on")
    assert (tmp_path / "power").read_text() == "1\n"


async def test_each_action_gets_its_own_time_limit():
    programs, group = (
        AsyncMock(run=AsyncMock(side_effect=Outlets(a="on").run)),
        [outlet("a", off_seconds=90, status_seconds=5)],
    )
    await power.check(programs, device(group))
    await switch_off(programs, group)
    assert {call.args[1:] for call in programs.run.call_args_list} == {("status", 5), ("off", 90)}
