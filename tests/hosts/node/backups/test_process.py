"""How restic is found and run. Shell scripts stand in for it."""

import asyncio
import os
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from tests.hosts.csi.world import until
from volstore.hosts.node import doctor
from volstore.hosts.node.backups import process, program
from volstore.hosts.node.backups.restic import Restic, ResticFailed


def fake(folder, script):
    path = folder / "restic"
    path.write_text(f"#!/bin/sh\n{script}\n")
    path.chmod(0o755)
    return Restic(str(path), folder / "home", "/nowhere", {"RESTIC_PASSWORD": "planted"})


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rpartition(") ")[2][0] != "Z"
    except FileNotFoundError, ProcessLookupError:
        return False


@pytest.mark.parametrize(
    ("script", "state", "words"),
    [
        (None, doctor.OK, "isn't installed"),
        ("echo restic 0.14.0 compiled with go1.19", doctor.WARNING, "version 0.14.0, which is too old"),
        ("exit 1", doctor.WARNING, "doesn't tell its version"),
    ],
)
def test_the_doctor_says_how_to_get_restic(tmp_path, monkeypatch, script, state, words):
    monkeypatch.setenv("PATH", str(tmp_path))
    if script:
        fake(tmp_path, script)
    finding = doctor.restic()
    assert (finding.state, words in finding.text) == (state, True)
    assert program.HOW_TO_GET in finding.text + finding.remedy


@pytest.mark.parametrize("version", ["0.18.0", "0.20.1-dev", "1.0.0"])
async def test_a_later_version_is_new_enough(tmp_path, monkeypatch, version):
    monkeypatch.setenv("PATH", str(tmp_path))
    restic = fake(tmp_path, f"echo restic {version} compiled with go")
    assert await program.find() == (restic.program, version)


async def test_the_servers_hear_of_a_restic_that_is_installed_or_removed_later(tmp_path, monkeypatch):
    monkeypatch.setenv("PATH", str(tmp_path))
    told = []
    watch = program.ResticWatch(lambda: told.append(watch.attributes()["volstore.restic"]))
    await watch.look()
    fake(tmp_path, "echo restic 0.18.1")
    await watch.look()
    await watch.look()
    (tmp_path / "restic").unlink()
    await watch.look()
    assert told == ["0.18.1", "none"]


async def test_restic_gets_secrets_only_as_variables_and_its_words_lose_them(tmp_path, monkeypatch):
    monkeypatch.setenv("RESTIC_PASSWORD_COMMAND", "false")
    script = 'echo "$* with $RESTIC_PASSWORD${RESTIC_PASSWORD_COMMAND:-} in $PWD" >&2; exit 3'
    with pytest.raises(ResticFailed) as failure:
        await fake(tmp_path, script).run("backup", ".", directory=str(tmp_path))
    assert (str(failure.value), failure.value.code) == (f"restic backup failed: backup . with *** in {tmp_path}", 3)


async def test_restic_is_the_first_that_the_kernel_kills_for_memory(tmp_path):
    script = 'while [ "$(cat /proc/self/oom_score_adj)" != 500 ]; do sleep 0.01; done; echo $GOMEMLIMIT'
    output = await fake(tmp_path, script).run("check", patience=30)
    assert 0 < int(output.lines[0]) < process.memory_limit()


async def test_a_status_that_only_repeats_itself_is_no_progress(tmp_path, monkeypatch):
    monkeypatch.setattr(process, "_LOOK_SECONDS", 0.05)
    status = '{"message_type":"status","seconds_elapsed":\'$((n += 1))\',"total_bytes":9,"bytes_done":4}'
    restic = fake(tmp_path, f"while :; do echo '{status}'; sleep 0.02; done")
    told = set()
    with pytest.raises(ResticFailed, match=r"^restic backup made no progress for 0.3 s$"):
        await restic.run("backup", patience=0.3, progress=lambda *bytes: told.add(bytes))
    assert told <= {(4, 9)}


async def test_a_cancelled_job_leaves_no_restic_even_if_it_ignores_sigterm(tmp_path):
    restic = fake(tmp_path, f"trap '' TERM; echo $$ > {tmp_path}/new; mv {tmp_path}/new {tmp_path}/pid; exec sleep 100")
    running = asyncio.create_task(restic.run("backup"))
    while not (tmp_path / "pid").exists():  # noqa: ASYNC110
        await asyncio.sleep(0.01)
    running.cancel()
    await asyncio.wait([running])
    until(lambda: not is_running(int((tmp_path / "pid").read_text())), "restic has ended")


def test_restic_dies_with_its_node_agent(tmp_path):
    fake(tmp_path, f"echo $$ > {tmp_path}/new; mv {tmp_path}/new {tmp_path}/pid; exec sleep 100")
    code = (
        "import asyncio, pathlib, sys; from volstore.hosts.node.backups.restic import Restic;"
        "asyncio.run(Restic(sys.argv[1] + '/restic', pathlib.Path(sys.argv[1]), '/nowhere', {}).run('backup'))"
    )
    with subprocess.Popen([sys.executable, "-c", code, tmp_path]) as agent:
        try:
            until((tmp_path / "pid").exists, "restic runs")
        finally:
            os.kill(agent.pid, signal.SIGKILL)
    until(lambda: not is_running(int((tmp_path / "pid").read_text())), "restic has ended")
