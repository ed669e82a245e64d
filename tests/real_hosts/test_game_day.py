"""The guide's game day, on three servers from `volstore setup` under real systemd."""

import json
import os
import re
import shlex
import sys
from pathlib import Path

from tests.drill.test_guide import section
from tests.invitations import on_a_terminal, with_tokens
from tests.real_hosts.helpers import typed
from tests.real_hosts.lab import until
from volstore.drill.game_day.run import DRILLS
from volstore.drill.targets.existing import read_cluster_file
from volstore.drill.targets.target import Fault, FaultKind
from volstore.drill.timeouts import INSTALLED

_TIMED = ("Outage of ", "No failed request")
"""These checks depend on the machine's load, so they count only with QUIET_MACHINE=1."""


def _stand_in_for_ssh(folder, hosts):
    """The lab's hosts have neither sshd nor sudo. As with ssh, a shell reads the words of the command."""
    run = 'unset VOLSTORE_ADDR; shift; eval "exec $*"'
    cases = "".join(f'{host.address}) shift; exec {shlex.join(host.command(run))} - "$@";;\n' for host in hosts)
    (folder / "ssh").write_text(f"#!/bin/sh\ncase $1 in\n{cases}esac\nexit 255\n")
    (folder / "ssh").chmod(0o755)


def _three_servers(lab):
    hosts = [lab.host(name, wait=False) for name in ("s1", "s2", "s3")]
    for host in hosts:
        host.wait_for_boot()
    join = re.search(
        r"volstore setup server --join \S+", with_tokens(typed(hosts[0], on_a_terminal("volstore setup server")))
    )[0]
    for host in hosts[1:]:
        typed(host, join)
    _stand_in_for_ssh(lab.directory, hosts)
    return hosts


def test_the_faults_of_a_printed_file_heal_without_the_drills_machine(lab):
    hosts = _three_servers(lab)
    text = typed(hosts[0], "volstore drill --print-cluster")
    (lab.directory / "cluster.toml").write_text(text.replace("s2min", "s10s"))
    file = read_cluster_file(lab.directory / "cluster.toml", {})
    token = json.loads(typed(hosts[0], f"VOLSTORE_TOKEN={file.access.token} volstore acl token self --json"))
    assert (token["Name"], token["ExpirationTime"][:19] in text) == ("drill", True)

    def run(commands):
        lab.in_hub(f"PATH=$PWD:$PATH; {' && '.join(map(shlex.join, commands))}")

    is_broken = {
        "pause": lambda: typed(hosts[1], "ps -o state= $(systemctl show -P MainPID volstore)").strip() == "T",
        "partition": lambda: "blackhole" in typed(hosts[1], "ip rule"),
    }
    for kind, broken in is_broken.items():
        fault = Fault(FaultKind(kind), ("s2",))
        run([*file.do(fault, "s2"), *file.heal(fault, "s2")])
        assert "volstore-drill" not in typed(hosts[1], "systemctl list-timers --all")
        run(file.do(fault, "s2"))
        assert broken()
        until(lambda broken=broken: not broken(), f"the {kind} is healed")
    for _ in range(6):
        run(file.do(Fault(FaultKind.KILL, ("s2",)), "s2"))
        until(lambda: typed(hosts[1], "systemctl show -P ActiveState volstore").strip() == "active", "s2 runs again")


def test_a_cluster_from_setup_passes_the_drills_of_its_printed_file(lab):
    hosts = _three_servers(lab)

    def here(text):
        return re.sub(r"10\.0\.0\.(\d)", lambda found: hosts[int(found[1]) - 1].address, text)

    typed(hosts[0], "systemctl start volstore-backup")
    commands = "".join(re.findall(r"^```sh\n(.*?)^```$", section("A game day"), re.M | re.S))
    for command in here(commands).splitlines():
        may_miss = " || [ $? = 1 ]" if "--yes-break-it" in command else ""
        # A whole game day takes about three minutes, which is the lab's usual limit for a command.
        lab.in_hub(f"PATH=$PWD:{Path(sys.executable).parent}:$PATH; {command}{may_miss}", timeout=480)

    (day,) = (json.loads(path.read_text()) for path in lab.directory.glob("volstore-drills/*/result.json"))
    excused = () if os.environ.get("QUIET_MACHINE") else _TIMED
    failed = [check for step in day["steps"] for check in step["checks"] if not check["passed"]]
    assert [check for check in failed if not check["name"].startswith(excused)] == []
    results = [json.loads(path.read_text()) for path in sorted(lab.directory.glob("volstore-drills/*/*/result.json"))]
    # A missed objective of time ends the game day, so a busy machine may see only the first drills.
    assert [result["scenario"] for result in results] == list(DRILLS)[: len(results) if failed else None]
    assert failed or day["backup"]["address"].startswith("/var/lib/volstore-backups/")
    for result in results:
        allowed = 0.6 if result["scenario"] == "rolling-restart" else 2 * INSTALLED
        assert result["configuration"]["objective"]["write_outage"] == allowed
        assert {fault["verdict"] for fault in result["faults"]} == {"proven"}
        assert f"election time-out is {INSTALLED:g} s" in result["about"]
        assert len({event["node"] for event in result["events"] if event["what"] == "leader"} - {None}) > 1
