"""Programs and a script compete for one volume on real servers, while both they and the servers fail."""

import os
import signal
import subprocess
import sys
import time
from itertools import count
from pathlib import Path
from random import Random

import pytest

from tests.process.sites import three_servers
from tests.waiting import wait_until
from volstore.client import Volume

POLICY = 'namespace "default" { capabilities = ["csi-mount-volume"] }'
VOLUME = {"ID": "lock", "ExternalID": "d", "PluginID": "p", "AccessMode": "single-node-writer"}
SCRIPT = 'while :; do echo "$VOLSTORE_CLAIM_NUMBER $0" >> "$1"; sleep 0.02; [ $((n += 1)) -lt 5 ] || exit 0; done'
FORMS = ("asyncio", "blocking", "script")


class Contest:
    def __init__(self, site):
        self.site, self.store, self.admin = site, site.folder / "store", site.client()
        self.store.touch()
        self.admin.put("/v1/plugin/csi/p", None)
        self.admin.register(VOLUME | {"AttachmentMode": "file-system"})
        self.admin.put("/v1/acl/policy/mount", {"Name": "mount", "Rules": POLICY})
        to = site.connection(self.admin.put("/v1/acl/token", {"Type": "client", "Policies": ["mount"]})["SecretID"])
        self.variables = os.environ | {
            "VOLSTORE_ADDR": to.address,
            "VOLSTORE_TOKEN": to.token,
            "VOLSTORE_CACERT": to.cacert,
        }
        self.numbers, self.running, self.killed = count(), {}, set()

    def keep_running(self):
        for form in FORMS:
            if form not in self.running or self.running[form][1].poll() is not None:
                holder = f"{form}-{next(self.numbers)}"
                command = Path(__file__).with_name("competitor.py"), form, holder, self.store
                if form == "script":
                    claim = "-m", "volstore", "volume", "claim", f"--holder={holder}", "--wait=forever", "lock"
                    command = *claim, "--", "sh", "-c", SCRIPT, holder, self.store
                self.running[form] = holder, subprocess.Popen([sys.executable, *command], env=self.variables)

    def writes(self):
        return [line.split() for line in self.store.read_text().splitlines(keepends=True) if line.endswith("\n")]

    def claims(self):
        return list(self.admin.read(Volume, "lock").write_claims.values())

    def free_the_killed(self):
        for claim in self.claims():
            if claim.holder in self.killed:
                self.admin.take_away("lock", claim.holder, claim.number)

    def until_all_have_written(self):
        before = len(self.writes())

        def have_written():
            self.keep_running()
            self.free_the_killed()
            return {holder.partition("-")[0] for _, holder in self.writes()[before:]} == set(FORMS)

        wait_until(have_written, seconds=60)

    def strike_a_program(self, form, number):
        holder, process = self.running[form]
        process.send_signal(number)
        if number == signal.SIGSTOP:
            time.sleep(1.5)
            process.send_signal(signal.SIGCONT)
            return
        if number == signal.SIGKILL:
            self.killed.add(holder)
        process.wait(60)


@pytest.mark.timeout(900)
def test_competitors_never_write_side_by_side_and_leave_no_claim():
    random = Random(int(os.environ.get("SEED", "1")))
    with three_servers() as site:
        contest = Contest(site)
        try:
            for number in (signal.SIGTERM, signal.SIGKILL, signal.SIGSTOP) * int(os.environ.get("ROUNDS", "1")):
                contest.until_all_have_written()
                raft = contest.admin.get("/v1/operator/raft/configuration")["Servers"]
                name = max(raft, key=lambda server: server["Leader"] + 1.5 * random.random())["Node"].partition(".")[0]
                is_paused = random.random() < 0.5
                os.kill(site.pid(name), signal.SIGSTOP) if is_paused else site.kill(name)
                contest.admin = site.client(next(other for other in site.ports if other != name))
                for form in random.sample(FORMS, 3):
                    time.sleep(random.random() / 3)
                    contest.strike_a_program(form, number)
                contest.until_all_have_written()
                os.kill(site.pid(name), signal.SIGCONT) if is_paused else site.done(*site.server(name), on=name)
            for form in FORMS:
                contest.strike_a_program(form, signal.SIGTERM)
        finally:
            for _, process in contest.running.values():
                process.kill()
                process.wait()
        assert [claim for claim in contest.claims() if claim.holder not in contest.killed] == []
        numbers = [int(number) for number, _ in contest.writes()]
        assert numbers == sorted(numbers)
