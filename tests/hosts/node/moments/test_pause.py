"""A pause stops real processes, ends whatever happens to the node agent, and wakes nothing that others have frozen."""

import asyncio
import math
import signal
import sys

import pytest

from tests.hosts.node.moments.conftest import until
from tests.waiting import eventually
from volstore.hosts.node.moments.writers import Writers
from volstore.linux.process import cgroups, freezer, pause_notes

AGENT = """
import asyncio, pathlib, sys
from volstore.hosts.node.moments.pause import Pauses
from volstore.hosts.node.moments.writers import Writers

async def main(node_id, notes, cgroup, seconds):
    async with Pauses(node_id, pathlib.Path(notes)).of(Writers({pathlib.Path(cgroup)}), float(seconds)):
        print("paused", flush=True)
        await asyncio.sleep(600)

asyncio.run(main(*sys.argv[1:]))
"""


def echoes(process):
    process.stdin.write(b"x\n")
    process.stdin.flush()
    return process.stdout.readline() == b"x\n"


async def test_all_processes_stand_still_and_return_to_their_cgroups(service, pauses, tmp_path):
    top, inner = service.start("cat"), service.start("cat", below="inner")
    forking = service.start("sh", "-c", f"while :; do date +%N >{tmp_path}/date; done", below="forking")
    until((tmp_path / "date").exists)
    async with pauses.of(Writers({service.cgroup, service.cgroup / "inner"}, runs={7}), 600) as paused:
        before = (tmp_path / "date").read_text()
        await asyncio.sleep(0.1)
        assert (tmp_path / "date").read_text() == before
        assert pause_notes.seconds_since(tmp_path / "pauses", 7) < 0
        assert pause_notes.seconds_since(tmp_path / "pauses", 8) == math.inf
    assert (paused.trouble, paused.seconds >= 0.1) == ("", True)
    assert 0 <= pause_notes.seconds_since(tmp_path / "pauses", 7) < 60
    assert echoes(top)
    assert (cgroups.members(service.cgroup), cgroups.members(service.cgroup / "inner")) == ([top.pid], [inner.pid])
    assert forking.pid in cgroups.members(service.cgroup / "forking")
    assert list(service.cgroup.rglob("volstore-pause-*")) == []


async def test_a_process_that_exits_at_the_thaw_leaves_no_cgroup_behind(service, pauses, monkeypatch):
    """The kernel refuses to remove the cgroup until that process has gone."""
    service.start("cat")
    remove = cgroups.remove_cgroup
    async with pauses.of(Writers({service.cgroup}), 600):
        monkeypatch.setattr(cgroups, "remove_cgroup", lambda _: monkeypatch.setattr(cgroups, "remove_cgroup", remove))
    assert list(service.cgroup.rglob("volstore-pause-*")) == []


async def test_a_guard_that_is_late_is_killed_and_leaves_no_cgroup_behind(service, pauses, node_id, monkeypatch):
    monkeypatch.setattr(freezer, "_GUARD_SECONDS", 0)
    monkeypatch.setattr(freezer, "_EXIT_SECONDS", 60)
    process, guards = service.start("cat"), service.cgroup.parent / f"volstore-pause-{node_id[:8]}-guard"
    async with pauses.of(Writers({service.cgroup}), 600):
        cgroups.freeze(guards, frozen=True)
        until(lambda: cgroups.stands_still(guards))
    is_left = guards.exists()
    cgroups.freeze(guards, frozen=False)  # A failure of this test must leave no frozen process.
    assert not is_left
    assert echoes(process)


@pytest.mark.parametrize("is_earlier", [True, False])
async def test_the_thaw_wakes_nothing_that_a_fence_or_the_user_has_frozen(service, pauses, is_earlier):
    process = service.start("cat")
    cgroups.freeze(service.cgroup, frozen=is_earlier)
    async with pauses.of(Writers({service.cgroup}), 600):
        cgroups.freeze(service.cgroup, frozen=True)
    until(service.is_paused)
    cgroups.freeze(service.cgroup, frozen=False)
    assert echoes(process)


async def test_the_end_of_another_freeze_leaves_the_pause_alone(service, pauses):
    service.start("cat")
    async with pauses.of(Writers({service.cgroup}), 600):
        cgroups.freeze(service.cgroup, frozen=True)
        cgroups.freeze(service.cgroup, frozen=False)
        until(service.is_paused)


@pytest.mark.parametrize(
    ("allowed", "survived", "text"), [(0.3, 9, "limit of 0.3 s"), (9, 0.3, "limit of 0.3 s, which a watchdog sets")]
)
async def test_the_pause_ends_at_its_limit_while_the_pass_goes_on(service, pauses, allowed, survived, text):
    process = service.start("cat")
    async with pauses.of(Writers({service.cgroup}, seconds=survived, limited_by="a watchdog"), allowed) as paused:
        await eventually(lambda: paused.trouble)
        assert echoes(process)
    assert paused.trouble.endswith(text)


async def test_the_pause_ends_when_its_service_is_being_stopped(service, pauses):
    process = service.start("sh", "-c", "trap 'exit 7' TERM; echo ready; while :; do sleep 0.05; done")
    process.stdout.readline()
    async with pauses.of(Writers({service.cgroup}), 600) as paused:
        process.terminate()
        await eventually(lambda: process.poll() is not None)
    assert (process.returncode, "being stopped" in paused.trouble) == (7, True)


async def test_a_service_that_is_killed_during_the_pause_is_no_error(service, pauses):
    process = service.start("cat", below="inner")
    async with pauses.of(Writers({service.cgroup / "inner", service.cgroup / "never"}), 600) as paused:
        cgroups.kill(service.cgroup)
        process.wait()
        cgroups.remove_cgroup(service.cgroup / "inner")
    assert paused.trouble == ""


@pytest.mark.parametrize("fault", ["kill", "kill the unit", "stop", "freeze the unit"])
def test_the_pause_ends_without_the_node_agent(service, pauses, node_id, tmp_path, fault):
    process, inner, unit = service.start("cat", below="inner"), service.cgroup / "inner", service.cgroup / "agent"
    # After a kill the thaw comes at once, and so long before a limit of ten minutes.
    seconds = "600" if "kill" in fault else "3"
    agent = service.start(sys.executable, "-c", AGENT, node_id, tmp_path, inner, seconds, below="agent")
    assert b"paused\n" in iter(agent.stdout.readline, b"")
    match fault:
        case "kill":
            agent.kill()
        case "kill the unit":
            cgroups.kill(unit)
        case "stop":
            agent.send_signal(signal.SIGSTOP)
        case _:
            cgroups.freeze(unit, frozen=True)
    until(lambda: not any(map(cgroups.is_frozen, inner.glob("volstore-pause-*"))))
    assert echoes(process)
    cgroups.kill(unit)
    guards = service.cgroup.parent / f"volstore-pause-{node_id[:8]}-guard"
    until(lambda: not cgroups.is_populated(guards))
    pauses.tidy()
    assert cgroups.members(inner) == [process.pid]
    assert (list(inner.glob("volstore-pause-*")), guards.exists()) == ([], False)
