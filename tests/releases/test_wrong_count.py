"""Three servers of 0.4.0 write a log that stops them. Upgraded, they open it, and reach the same state."""

import importlib
from types import SimpleNamespace

import pytest

from tests.process.agents import START_LIMIT, agents
from tests.process.builds import release
from tests.releases import trees
from tests.waiting import wait_until
from volstore.client import Connection, SyncClient
from volstore.registry.core.fsm import Fsm


def test_a_log_that_stopped_the_servers_opens_with_the_same_state_on_every_member(tmp_path):
    old = release("9c88811d")
    with agents(tmp_path, 3) as members:
        teller = members[0]
        teller.program = [str(trees.FOLDER / "story_of_a_wrong_count.py"), str(tmp_path / "old")]
        for member in members:
            member.tree, member.environment = old, {"PYTHONPATH": str(old)}
            member.start()
        wait_until(lambda: sum(member.process.poll() is not None for member in members) >= 2, START_LIMIT)
        assert sum("OverflowError" in member.output() for member in members) >= 2

        for member in members:
            member.kill()
        for member in members:
            member.tree, member.environment = trees.HERE, {"PYTHONPATH": str(trees.HERE)}
            member.program = [str(trees.FOLDER / "inside.py"), "serve", str(tmp_path / f"{member.name}.trace")]
            member.start()
        for member in members:
            client = SyncClient(Connection(member.url), patience=START_LIMIT)
            assert [volume["ID"] for volume in client.get("/v1/volumes", type="csi")] == ["db"]
            client.put(f"/v1/namespace/{member.name}", {})

    # Each line of a trace has a command, its outcome and the digest of the state after it.
    first, second, third = ((tmp_path / f"{member.name}.trace").read_text().splitlines() for member in members)
    (place,) = (number for number, line in enumerate(first) if "create-from-backup" in line)
    assert "more room than any disk" in first[place]
    assert first[: place + 2] == second[: place + 2] == third[: place + 2]
    written = (tmp_path / "old").read_text().splitlines()
    assert first[: len(written)] == written != []


@pytest.mark.parametrize(("level", "files", "status"), [(11, 2**51, 200), (11, 2**52, 400), (12, 2**51, 400)])
async def test_level_11_takes_what_its_release_took_and_a_given_size_is_the_way_out(monkeypatch, level, files, status):
    monkeypatch.syspath_prepend(trees.FOLDER)
    story, machine = importlib.import_module("story_of_a_wrong_count"), Fsm()

    async def propose(entry, deadline):
        return SimpleNamespace(result=machine.apply(entry))

    do = story.Teller(SimpleNamespace(propose=propose), machine)
    await story.until_the_restore(do, files)
    await do("adopt-level", level=level)
    restore = {"namespace": "default", "backup": "db", "class_name": "sized"}
    assert (await do.attempt("create-from-backup", id="new", **restore)).status == status
    await do("create-from-backup", id="other", size=2**20, **restore)
