"""`volstore drill replicated-failover` on real DRBD. The guests have no sshd, so a shell on a port stands in for it."""

import json
import sys

from tests.machines.lab import at_once

SSH = f"""#!{sys.executable}
import os, socket, sys, threading
host, command = sys.argv[-2:]
shell = socket.create_connection((os.environ["ADDRESS_" + host.removeprefix("root@")], 2222))
shell.sendall(command.encode() + b"\\0")
threading.Thread(target=lambda: (os.read(0, 1), shell.shutdown(socket.SHUT_WR)), daemon=True).start()
while data := shell.recv(65536):
    os.write(1, data)
"""
SHELL = """#!/bin/bash
read -r -d '' command; exec sh -c "$command"
"""


def test_the_drill_sees_a_takeover_without_loss_and_leaves_no_volume(replicas):
    other, victim = hosts = replicas.settle()
    (folder := replicas.lab.work / replicas.new_name("drill")).mkdir()
    (folder / "ssh").write_text(SSH)
    (folder / "ssh").chmod(0o755)
    (told := folder / "told").touch()
    for host in hosts:
        host.write("/usr/local/sbin/shell", SHELL, "755")
        listening = "systemd-socket-activate --accept --inetd -l 0.0.0.0:2222 /usr/local/sbin/shell"
        replicas.on(host, f"systemd-run -q --collect -u shell -p Delegate=yes {listening}")
        replicas.until(lambda host=host: host.sh("ss -Hltn sport :2222"), "the shell listens")

    def drill():
        addresses = " ".join(f"ADDRESS_{host.name}={host.address}" for host in hosts)
        command = f"volstore drill replicated-failover --hosts {victim.name},{other.name} --report {folder}"
        return replicas.cluster.run(f"{addresses} PATH={folder}:$PATH timeout -k 60 300 {command} >{told} 2>&1")

    def is_told(words):
        text = told.read_text()
        assert "could not run" not in text, text
        return words in text

    def obey():
        for words, up in (("Now cut", False), ("Now bring", True)):
            replicas.until(lambda words=words: is_told(words), f"the drill says: {words}")
            victim.link(up)

    try:
        ended, _ = at_once(drill, obey)
    finally:
        for host in hosts:
            host.run("systemctl stop --no-block shell")
    assert ended.returncode == 0, told.read_text()
    result = json.loads((folder / "result.json").read_text())
    assert [check["passed"] for check in result["checks"]] == [True] * 3
    assert "drill-" not in replicas.hub("volstore volume status; volstore volume bin list"), told.read_text()
    replicas.settle()
