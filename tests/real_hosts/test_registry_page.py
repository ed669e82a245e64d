"""Follows docs/guides/registry.md on three hosts with systemd. The hub is the reader's machine, and the proxy's."""

import json
import os
import re
import shlex
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from tests.pasted import Step, steps
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import HUB

_BLOCK = re.compile(r"^```(sh)?\n(.*?)^```$", re.M | re.S)
_TIMED = ("Outage of ", "No failed request")
"""These checks of a drill depend on the machine's load, so they count only with QUIET_MACHINE=1."""
# The lab's hosts have neither sshd nor sudo.
_SSH = """\
if [ "$1" = -n ]; then exec </dev/null; shift; fi
while [ "$1" = -o ]; do shift 2; done
host=${{1#root@}}; shift
[ "$1" != sudo ] || shift
case $host in
{cases}esac
exit 255
"""
# The proxy's machine has an /etc of its own, and this machine's HAProxy.
_ON_PROXY = """\
mkdir -p upper/haproxy work
mount -t overlay -o lowerdir=/etc,upperdir=upper,workdir=work none /etc
PATH=$PWD:$PATH exec sh -c "$*"
"""
_PROXY = {
    "apt-get": '[ "$*" = "install -y haproxy" ]',
    "systemctl": '[ "$*" = "restart haproxy" ] && exec haproxy -D -f /etc/haproxy/haproxy.cfg >log 2>&1',
    "enter": _ON_PROXY,
}


def _write_programs(folder, programs):
    folder.mkdir()
    for name, text in programs.items():
        (folder / name).write_text(f"#!/bin/sh -e\n{text}\n")
        (folder / name).chmod(0o755)


def _steps(page):
    for kind, text in _BLOCK.findall(page):
        yield from [Step(0, text, "…")] if kind else steps(f"```\n{text}```")


def test_the_page_leads_to_a_registry_with_a_proxy_backups_and_a_drill(lab):
    for program in ("haproxy", "openssl"):
        if not shutil.which(program):
            pytest.skip(f"there is no {program}")
    hosts = [lab.host(name, wait=False) for name in ("s1", "s2", "s3")]
    for host in hosts:
        host.wait_for_boot()
    addresses = {"1": hosts[0].address, "2": hosts[1].address, "3": hosts[2].address, "9": HUB}

    def here(file):
        return re.sub(r"10\.0\.0\.(\d)\b", lambda found: addresses[found[1]], (CHECKOUT / file).read_text())

    run = 'unset VOLSTORE_ADDR; eval "$*"'
    cases = "".join(f'{host.address}) exec {shlex.join(host.command(run))} - "$@";;\n' for host in hosts)
    cases += f'{HUB}) cd {lab.directory}/proxy; exec unshare --mount ./enter "$@";;\n'
    _write_programs(lab.directory / "near", {"ssh": _SSH.format(cases=cases)})
    _write_programs(lab.directory / "proxy", _PROXY)
    (lab.directory / "deploy/proxy").mkdir(parents=True)
    (lab.directory / "deploy/proxy/haproxy.cfg").write_text(here("deploy/proxy/haproxy.cfg"))

    # The lab's hosts have the package, and tests/deploy/test_guide.py runs these same commands of the other page.
    installing, *session = _steps(here("docs/guides/registry.md"))
    assert installing.command in here("docs/guides/install.md")
    script = "\n".join(f"{step.command}\nprintf '\\0'" for step in session)
    # Health fails while a new server catches up, or while the disk of a busy machine is slow.
    script = re.sub("^(.* operator health)$", r"until \1; do sleep 1; done", script, flags=re.M)
    script = re.sub("(--yes-break-it)$", r"\1 || [ $? = 1 ]", script, flags=re.M)
    script = f"unset VOLSTORE_ADDR; PATH=$PWD/near:{Path(sys.executable).parent}:$PATH\n{script}"
    with (lab.directory / "terminal").open("w+") as terminal:
        code = lab.start_in_hub(
            ["bash", "-ec", script], stdin=subprocess.DEVNULL, stdout=terminal, stderr=terminal
        ).wait(600)
        terminal.seek(0)
        printed = terminal.read()
    assert code == 0, printed
    outputs = printed.split("\0")[:-1]
    assert [(step.command, got) for step, got in zip(session, outputs, strict=True) if not step.agrees(got)] == []

    assert "1 of the voters may fail" in printed
    for host in hosts:
        assert "volstore-backup.timer" in host.sh("systemctl list-timers")
    (result,) = (json.loads(path.read_text()) for path in lab.directory.glob("registry/volstore-drills/*/result.json"))
    excused = () if os.environ.get("QUIET_MACHINE") else _TIMED
    assert [check for check in result["checks"] if not (check["passed"] or check["name"].startswith(excused))] == []
