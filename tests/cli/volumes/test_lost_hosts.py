"""An owner loses hosts of a replicated service, and types only what `volstore status` prints.

The hosts are played. tests/real_hosts/test_lost_hosts.py has the steps that need real servers.
"""

import asyncio
import re
import shlex

import pytest
from msgspec.structs import replace

from tests.pasted import agreed
from tests.registry.core.attachments.helpers import report
from tests.registry.core.replicas import troubles
from tests.registry.core.replicas.cluster import DISK, KEY, ask, host, pair, refusal, sees
from tests.registry.core.replicas.saving import Saving
from volstore.cli.nodes import replacement
from volstore.protocol.phrases import STILL_ATTACHING
from volstore.protocol.replicas import IN_STEP, PARTED, PROMOTE, RESYNC, TAKE_OVER
from volstore.registry.api.operator.causes import causes_of
from volstore.registry.core.attachments.commands import FenceNode
from volstore.registry.core.claims.commands import ClaimVolume
from volstore.registry.core.claims.rows import WRITE
from volstore.registry.core.nodes.commands import SetNodeStatus
from volstore.registry.core.nodes.removal import RemoveLostNode, RemoveNode
from volstore.registry.core.replicas.commands import AskAboutCopy, RecallPair
from volstore.registry.core.replicas.reports import ReportPool
from volstore.registry.core.restores.commands import NoteRecovery
from volstore.registry.core.standbys.commands import JoinQueue
from volstore.registry.health.nodes.problems import of_mounts
from volstore.registry.health.problem import Problem
from volstore.registry.health.servers.problems import SERVER


class Owner:
    """Has a service on a and b, whose volume has a backup. The third host, c, has by far the most room."""

    def __init__(self, serve, cli):
        machine, self._cli, self.typed = Saving(), cli, []
        machine.save("saved rows")
        machine.done(ReportPool("p", "c", 2**40, 2**40))
        for node in "ab":
            machine.done(JoinQueue(*KEY, node, "boot", "run"))
        machine.done(ClaimVolume(*KEY, "a", WRITE))
        ask(machine, "a", PROMOTE)
        report(machine, "a", "a", staged=True)
        self.machine = serve(troubles.connected(machine))

    async def status(self):
        return (await self._cli("status")).stdout

    async def follows(self, verb):
        """Type the one command of this kind that the status prints."""
        status = await self.status()
        assert not re.search("volume delete|deregister|bin empty|empty the bin", status)
        (line,) = set(re.findall(rf"volstore ({verb}(?: -[^`\n]*)?)", status))
        self.typed.append(line)
        typing = asyncio.ensure_future(self._cli(*shlex.split(agreed(line))))
        while not (await asyncio.wait([typing], timeout=0.02))[0]:
            self._let_hosts_work()
        assert typing.result().code == 0, typing.result()
        return typing.result()

    def _let_hosts_work(self):
        machine = self.machine
        machine.work()
        for row in [row for row in machine.state.replicas if row.pair.blank]:
            for copy in (copy for copy in row.pair.copies if copy.state != "current"):
                epoch = machine.state.replicas.get(row.key).pair.epoch
                machine.done(AskAboutCopy(*row.key, copy.node_id, copy.id, epoch, IN_STEP))

    def sets_up(self, name):
        self.typed.append(f"setup server on {name}")
        self.machine.done(host(f"new-{name}", called=name))
        report(self.machine, f"new-{name}")
        self.machine.live()

    async def installs(self, name):
        assert "repeat the service's volstore service install" in await self.status()
        self.typed.append(f"service install on {name}")
        self.machine.done(JoinQueue(*KEY, f"new-{name}", "boot", "run"))

    def hosts_of_copies(self):
        return sorted(copy.node_id for copy in self.machine.state.replicas.of(self.machine.volume("v")).pair.copies)

    def loses(self, *nodes):
        for node in nodes:
            self.machine.done(SetNodeStatus(node, "down"))

    def recovers(self):
        self.typed += ["systemctl stop", "operator recover", "systemctl start"]
        self.machine.done(NoteRecovery())


@pytest.fixture
def owner(serve, cli, monkeypatch):
    monkeypatch.setattr("volstore.registry.api.health.safety.INCIDENT_DAYS", 10**5)  # The played clock is in the past.
    monkeypatch.setattr("volstore.client.client.HELD", 0.1)  # The played hosts wake no blocking query.
    return Owner(serve, cli)


async def test_one_lost_host_takes_four_commands_and_its_successor_gets_the_copy(owner):
    machine = troubles.dies(owner.machine, "a", "b")
    ask(machine, "b", TAKE_OVER, PARTED)
    assert "run this on b:\n  volstore service status -- v\n" in (await owner.follows("node replace")).stdout
    owner.sets_up("a")
    assert "(`volstore service status -- v` on b shows that line)" in await owner.status()
    await owner.installs("a")
    await owner.follows("volume copy replace")
    assert (len(owner.typed), owner.hosts_of_copies()) == (4, ["b", "new-a"])
    for node, request in (("b", RESYNC), ("new-a", IN_STEP), ("b", IN_STEP)):
        ask(machine, node, request)
        sees(machine, node, connected=True, disk="UpToDate")
    assert "only one good copy" not in await owner.status()


async def test_both_lost_hosts_take_ten_commands_and_nothing_is_deleted_for_the_restore(owner):
    machine = owner.machine
    owner.recovers()
    owner.loses("a", "b")
    report(machine, "c")
    assert "revert" not in await owner.status()
    assert "b may have the last good copy of v" in (await owner.follows("node replace")).stderr
    assert "first set up fresh hosts with storage, by the lines that the replacement" in await owner.status()
    for name in "ab":
        owner.sets_up(name)
    for name in "ab":
        await owner.installs(name)
    await owner.follows("volume revert")
    await owner.follows("operator failover resume --after-restore")
    assert (len(owner.typed), owner.hosts_of_copies(), machine.read()) == (10, ["new-a", "new-b"], "saved rows")
    assert [row.volume.external_id for row in machine.state.kept] == [DISK[1]]
    for node in owner.hosts_of_copies():
        sees(machine, node, connected=True, disk="UpToDate")
    assert not re.search("usable copy|good copy|in doubt|recovered|paused", await owner.status())


async def test_a_restored_volume_is_not_given_the_disk_of_its_lost_hosts_again(owner, cli):
    owner.recovers()
    owner.loses("a", "b")
    report(owner.machine, "c")
    await owner.follows("node replace")
    for name in "ab":
        owner.sets_up(name)
    reverted = await owner.follows("volume revert")
    assert "--from-backup=v/" in owner.typed[-1]
    assert "To undo" not in reverted.stderr
    assert "--from-bin" not in (await cli("volume", "restore", "v")).stderr
    assert "would have no data" in (await cli("volume", "revert", "v", "--from-bin", DISK[1])).stderr
    assert owner.machine.read() == "saved rows"


async def test_a_protected_volume_is_restored_only_after_both_hosts_have_left_and_stays_protected(owner, cli):
    await cli("volume", "protect", "v")
    owner.loses("a", "b")
    assert "is protected" in (await cli("volume", "revert", "v", "--from-backup", "v")).stderr
    owner.recovers()
    report(owner.machine, "c")
    await owner.follows("node replace")
    for name in "ab":
        owner.sets_up(name)
    await owner.follows("volume revert")
    await owner.follows("operator failover resume --after-restore")
    assert owner.machine.read() == "saved rows"
    assert "is protected" in (await cli("volume", "revert", "v", "--from-backup", "v")).stderr


async def test_after_a_recovery_the_surviving_copy_is_used_and_no_backup(owner, cli):
    machine = owner.machine
    owner.recovers()
    owner.loses("a", "c")
    report(machine, "b")
    machine.done(RecallPair(*DISK, "b", machine.state.unbroken_since, pair(machine)))
    await owner.follows("node replace")
    status = await owner.status()
    assert "revert" not in status
    use = shlex.split(re.search("`volstore (volume copy use[^`]*)", status)[1])
    assert (await cli(*use, "--accept-loss")).code == 0
    owner.sets_up("a")
    await owner.installs("a")
    ask(machine, "b", TAKE_OVER, PARTED)
    await owner.follows("volume copy replace")
    assert owner.hosts_of_copies() == ["b", "new-a"]


@pytest.mark.parametrize(("names", "why"), [("a x", "is called x"), ("a b", "node b is up"), ("a", "Nothing was")])
async def test_a_wrong_name_a_living_host_or_a_no_changes_nothing(owner, cli, monkeypatch, names, why):
    monkeypatch.setattr(replacement, "_DOWN_SECONDS", 0)
    monkeypatch.setattr("volstore.terminal.questions.has_terminal", lambda: True)
    owner.loses("a")
    before = owner.machine.state.index
    result = await cli("node", "replace", *names.split(), stdin=b"n\n")
    assert (result.code, why in result.stderr, owner.machine.state.index) == (1, True, before), result


def test_a_silent_server_is_offered_for_replacement_unless_its_node_is_up():
    silent = [Problem(SERVER, "", subject=f"{name}/silent") for name in ("c", "forgotten")]
    assert [cause.cure for cause in causes_of(troubles.healthy().state, silent)] == [
        "",
        "Start forgotten again, or volstore's units there. "
        "If forgotten is gone for good, run `volstore node replace -- forgotten`.",
    ]


def test_a_mount_that_waits_for_the_registry_is_not_called_broken():
    machine = troubles.healthy()
    (row,) = machine.state.attachments.rows
    for error, kinds in ((STILL_ATTACHING, []), ("Input/output error", ["mount-broken"])):
        machine.state.attachments.put(replace(row, claims=(replace(row.claims[0], error=error),)), machine.state.index)
        assert [problem.kind for problem in of_mounts(machine.state, machine.clock)] == kinds


def test_only_a_dead_and_fenced_node_leaves_with_a_last_copy_which_counts_again_if_it_returns():
    machine = troubles.dead_peer()
    machine.done(FenceNode("a", True, force=True))
    assert "down and fenced" in refusal(machine, RemoveLostNode("a"))
    assert "down and fenced" in refusal(machine, RemoveLostNode("b"))
    machine.done(SetNodeStatus("a", "down"))
    assert "last good copy" in refusal(machine, RemoveNode("a"))
    before = pair(machine)
    machine.done(RemoveLostNode("a"))
    machine.done(host("a"))
    assert pair(machine) == before


async def test_after_a_recovery_no_host_is_said_to_run_the_service_before_it_has_reported(owner):
    machine = troubles.dies(owner.machine, "a", "b")
    ask(machine, "b", TAKE_OVER, PARTED)
    machine.done(ClaimVolume(*KEY, "b", WRITE))
    report(machine, "b", "b", staged=True)
    assert "on host b, after a failover" in await owner.status()
    owner.recovers()
    assert "after a failover" not in await owner.status()
