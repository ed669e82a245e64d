"""The year's cluster as its owner sees it: commands from the hub, health, and what the services have acknowledged."""

import json
import shutil
import subprocess
import sys
import time
from pathlib import Path

from tests.machines import program
from tests.machines.cluster import until
from tests.machines.lab import HUB
from tests.machines.three_hosts import ThreeHosts
from tests.real_hosts.root import PATH

PATIENCE = 600
TARGET = f"rest:http://{HUB}:8000/"


class Site:
    """It stands in for the `Cluster` of other scenarios, whose server is in the hub."""

    def __init__(self, lab, hosts):
        self.lab, self.clock, self.hosts = lab, lab.clock, hosts
        self.database = ThreeHosts(self)
        self.tools = self.database.tools
        self.backups = lab.work / "backups"
        self.password = lab.work / "password"
        self.image_version = 1
        self.has_bad_sector = False
        self.backed_up = set()
        """The volumes that have had a backup."""
        self.rotten = {}
        """The host whose copy of a volume has rotted. An owner would learn that from the service's own check."""
        self.restored = {}
        """The backup from which each restored volume was made."""
        self.progress = {0: 0}
        """How many records the ledger had acknowledged at some dates, in seconds since 1970."""
        self._began, self._target = time.monotonic(), None
        (authority := lab.work / "ca.pem").write_text(hosts["a"].sh("cat /etc/volstore/ca.pem"))
        self._environment = {
            "PATH": f"{Path(sys.executable).parent}:{Path(shutil.which('restic')).parent}:{PATH}",
            "HOME": str(lab.work),
            "PYTHONPATH": str(program.source()),
            "VOLSTORE_ADDR": ",".join(f"https://{host.address}:4646" for host in hosts.values()),
            "RESTIC_PASSWORD_FILE": str(self.password),
            "VOLSTORE_CACERT": str(authority),
        }
        self.use_token_of(hosts["a"])
        for host in hosts.values():
            self.tools.listen_to(host)
        self.database.start_client()
        self.backups.mkdir()
        self.password.write_text("the password of one year")
        self.start_target()

    def use_token_of(self, host):
        self._environment["VOLSTORE_TOKEN"] = host.sh("cat /etc/volstore/admin-token").strip()

    def say(self, text):
        count = len(self.tools.records())
        self.progress[self.clock.date()] = count
        minutes, seconds = divmod(int(time.monotonic() - self._began), 60)
        print(f"{minutes:3}:{seconds:02} {text}\n", end="", flush=True)  # noqa: T201

    def start_target(self):
        serving = ["rclone", "serve", "restic", "--cache-objects=false", f"--addr={HUB}:8000", self.backups]
        self._target = self.lab.start_in_hub(serving, stderr=subprocess.DEVNULL)

    def stop_target(self):
        self._target.kill()
        self._target.wait()

    # Commands

    def run(self, script, timeout=PATIENCE):
        return self.lab.run_in_hub(f"cd {self.lab.work}; {script}", env=self._environment, timeout=timeout)

    def sh(self, script, timeout=PATIENCE):
        return self.lab.in_hub(f"cd {self.lab.work}; {script}", env=self._environment, timeout=timeout)

    def attempt(self, command, seconds=20):
        """Repeats a command that fails, as an owner would, for so long. Returns whether it has succeeded."""
        end = time.monotonic() + seconds
        while (done := self.run(f"timeout {PATIENCE // 2} {command}")).returncode and time.monotonic() < end:
            time.sleep(8)
        if done.returncode:
            self.say(f"    {command}: exit code {done.returncode}: {done.stdout.strip()}")
        return not done.returncode

    def insist(self, command):
        assert self.attempt(command, PATIENCE * self.clock.slowdown), f"{command} keeps failing"

    def api(self, method, path):
        """Asks each server in turn, until one of them answers."""

        def answer():
            curl = 'curl -s --fail --connect-timeout 4 -m 30 --cacert ca.pem -H "X-Nomad-Token: $VOLSTORE_TOKEN"'
            addresses = [host.address for host in self.hosts.values() if host.is_on]
            tries = (self.run(f"{curl} -X {method} 'https://{address}:4646{path}'") for address in addresses)
            return next((done.stdout for done in tries if not done.returncode), "")

        return json.loads(until(answer, f"a server answers {path}", PATIENCE * self.clock.slowdown))

    # Looking

    def problems(self):
        return [one for one in self.api("GET", "/v1/operator/health")["Details"] if one.get("Weight") != "notice"]

    def roles(self, service):
        """The holder, and the other host that has a copy. If nobody holds the service, their order means nothing."""
        copies = self.tools.copies(service)
        return [self.hosts[name] for name in sorted(copies, key=lambda name: not copies[name]["Holds"])]

    def describe(self):
        """For the report of a failure."""

        def of_host(host):
            script = "cat /proc/drbd; journalctl --no-pager -o short-precise --no-hostname -n 150 | cut -c -400"
            try:
                return f"--- {host.name}\n{host.run(script, timeout=60).stdout}"
            except RuntimeError, TimeoutError:
                return f"--- {host.name} is off, or doesn't answer"

        asking = (
            "for words in 'operator health' 'volume copy list' 'service list'; do timeout 60 volstore $words || :; done"
        )
        return "\n".join([*map(of_host, self.hosts.values()), self.run(asking).stdout])
