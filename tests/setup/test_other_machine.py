"""A server's directory turns up on another machine: real processes under `setup --dir`."""

import json
import re
import shutil
import subprocess
import sys

import pytest

from tests.process.sites import a_site, remove, restart
from volstore.linux.machine_ids import machine_ids
from volstore.setup.services import Processes

pytestmark = [pytest.mark.timeout(600), pytest.mark.skipif(not machine_ids(), reason="there is no ID of this machine")]


def make_foreign(note):
    assert json.loads(note.read_text()) == machine_ids()
    note.write_text(json.dumps(dict.fromkeys(machine_ids(), "another")))


@pytest.mark.parametrize("is_recovered", [False, True])
def test_a_moved_server_starts_only_after_the_printed_step_or_a_recovery(is_recovered):
    with a_site() as site:
        site.done(*site.server("s1"))
        own = site.folder / "s1"
        Processes(own).stop("volstore")
        make_foreign(own / "data/machine")
        agent = [sys.executable, "-m", "volstore", "agent", "--config", own / "volstore.toml"]
        ended = subprocess.run(agent, capture_output=True, text=True, timeout=60)
        assert (ended.returncode, "comes from another machine" in ended.stderr) == (1, True), ended.stderr
        code, said = site.run(*site.server("s1"))
        assert (code, "comes from another machine" in said) == (1, True), said
        assert "repeat `volstore setup server`" in said  # Systemd refuses a plain start after five that have failed.
        if is_recovered:
            site.done("operator", "recover", "--yes", own / "data")
        else:
            subprocess.run(re.search("`(.*?)`", ended.stderr)[1], shell=True, check=True)
        restart(site, "s1")
        assert json.loads((own / "data/machine").read_text()) == machine_ids()


def test_a_clone_leaves_without_its_original():
    with a_site() as site:
        site.done(*site.server("s1"))
        site.done(*site.server("s2", "--join", site.token("server")), on="s2")
        original, clone = site.folder / "s2", site.folder / "clone"
        shutil.copytree(original, clone, ignore=shutil.ignore_patterns("*.pid", "*.stat"))
        settings = clone / "volstore.toml"
        settings.write_text(settings.read_text().replace(str(original), str(clone)))
        make_foreign(clone / "data/machine")
        code, said = remove(site, "clone", "--yes")
        assert (code, (clone / "data").exists()) == (0, False), said
        assert len(site.client("s2").get("/v1/operator/raft/configuration")["Servers"]) == 2
