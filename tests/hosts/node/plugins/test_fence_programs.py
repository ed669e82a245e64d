"""How fence programs are run, and what their exits mean."""

import os
from pathlib import Path
from unittest.mock import AsyncMock

import pytest

from tests.process.agents import until
from volstore.hosts.node.plugins.fence_programs import FencePrograms, FenceResult
from volstore.hosts.node.power import PowerCut
from volstore.linux.process import children
from volstore.linux.process.children import Ended
from volstore.protocol.work import FenceDevice, Switch

OPTIONS = {"ip": "10.0.9.1", "password": "a 'b' $c"}


def device_of(**switch):
    return FenceDevice(node_id="n", groups=[[Switch(**switch)]], **switch)


DEVICE = device_of(program="fence_test", options=OPTIONS)


async def switch_off(programs, device=DEVICE, seconds=90):
    return await PowerCut(programs, device, lambda: seconds).run()


async def status(programs):
    return await programs.run(Switch(program="fence_test", options=OPTIONS), "status", 20)


@pytest.fixture
def program(tmp_path):
    def write(off="exit 0", status="exit 2"):
        file = tmp_path / "fence_test"
        cases = f'case "$given" in\n*action=off) {off} ;;\n*) {status} ;;\nesac\n'
        file.write_text(f"#!/bin/sh\necho $$ > {tmp_path}/pid\ngiven=$(tee -a {tmp_path}/asked)\n{cases}")
        for path in (file, tmp_path):
            path.chmod(0o755)
        return FencePrograms(tmp_path)

    return write


async def test_options_go_to_standard_input_with_the_action_last(program, tmp_path):
    found = await switch_off(program(off="[ $# = 0 ] && ! env | grep -q 10.0.9.1"))
    assert found == FenceResult("off", "fence_test found it off already")
    options = "ip=10.0.9.1\npassword=a 'b' $c\n"
    assert (tmp_path / "asked").read_text() == f"{options}action=status\n{options}action=off\n{options}action=status\n"


@pytest.mark.parametrize(
    ("off", "status", "found"),
    [
        ("exit 0", "exit 0", FenceResult("on", 'it says "on" after it has switched the host off')),
        ("exit 2", "exit 2", FenceResult("failed", "off exited with 2")),
        ("exit 0", "exit 1", FenceResult("failed", "status exited with 1")),
        ("kill -9 $$", "exit 2", FenceResult("failed", "off was ended by signal 9", unanswered=True)),
        (
            'echo "$given" >&2; exit 3',
            "exit 0",
            FenceResult("failed", "off exited with 3: ip=*** password=*** action=off"),
        ),
    ],
)
async def test_nothing_else_is_off(program, off, status, found):
    assert await switch_off(program(off, status)) == found


async def test_a_program_that_hangs_ends_with_its_lease(program, tmp_path):
    found = await switch_off(program(off="sleep 100"), seconds=1)
    assert (found.result, found.unanswered, "hasn't ended" in found.message) == ("failed", True, True)
    await until(lambda: not Path("/proc", (tmp_path / "pid").read_text().strip()).exists())


async def test_a_program_that_others_could_change_is_not_run(program, tmp_path):
    programs = program()
    for path in (tmp_path / "fence_test", tmp_path):
        path.chmod(0o775)
        assert f"{path} must belong to root" in (await status(programs)).message
        path.chmod(0o755)
    if os.geteuid() == 0:
        os.chown(tmp_path / "fence_test", 1234, 0)
        assert "must belong to root" in (await status(programs)).message
    assert not (tmp_path / "asked").exists()


async def test_the_agent_does_not_trust_the_registry_with_a_device(program, tmp_path):
    for device, why in (
        (device_of(program="../fence_test"), "without a directory"),
        (device_of(program="fence_test", options={"action": "reboot"}), "chooses the action"),
        (device_of(program="fence_crosslink"), "switches nothing off"),
        (device_of(program="fence_other"), "No such file"),
    ):
        assert why in (await switch_off(program(), device)).message
    assert not (tmp_path / "asked").exists()


IGNORED = "WARNING: Parse error: Ignoring unknown option 'ip=10.0.9.1'"


@pytest.mark.parametrize(
    ("action", "ended", "result", "already"),
    [
        ("off", Ended(0, "Success: Powered OFF", ""), "off", False),
        ("off", Ended(0, "Success: Already OFF", ""), "off", True),
        ("off", Ended(0, "Success: Powered OFF", IGNORED), "failed", False),
        ("status", Ended(2, "Status: OFF", IGNORED), "failed", False),
        ("status", Ended(-2, "", ""), "failed", False),
        ("on", Ended(2, "", ""), "failed", False),
    ],
)
async def test_a_program_is_judged_by_its_words_too(program, monkeypatch, action, ended, result, already):
    monkeypatch.setattr(children, "run", AsyncMock(return_value=ended))
    found = await program().run(Switch(program="fence_test", options=OPTIONS), action, 20)
    assert (found.result, found.already) == (result, already)
