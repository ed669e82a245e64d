"""A command changes only what its question has shown, whatever happens while the question is open."""

import json

import pytest

from tests.cli.volumes.conftest import cluster, run
from tests.registry.http.conftest import quiet_log
from volstore.cli import backups, main
from volstore.cli.volumes import kept
from volstore.client import SyncClient
from volstore.registry.core.restores import at_stake
from volstore.terminal import questions

__all__ = ["cluster", "quiet_log", "run"]


@pytest.fixture
def meanwhile(monkeypatch):
    """Gives a function that says what happens between the next question and its answer, which is yes."""
    for module in backups, kept, questions:
        monkeypatch.setattr(module, "has_terminal", lambda: True)
    monkeypatch.setattr(questions, "is_typed_by_hand", lambda: True)

    def plan(*steps):
        def answer(question, err):
            for step in steps:
                assert step() if callable(step) else main(step.split()) == 0
            return True

        monkeypatch.setattr("click.confirm", answer)

    return plan


@pytest.fixture(params=["volstore", "Nomad"])
def server(request, monkeypatch):
    """Nomad would ignore the parameter `if`, so the command line must compare by itself."""
    ask = SyncClient.ask

    def ignoring(self, method, path, parameters, *more, **options):
        others = {name: value for name, value in parameters.items() if name != "if"}
        return ask(self, method, path, others, *more, **options)

    if request.param == "Nomad":
        monkeypatch.setattr(SyncClient, "ask", ignoring)
        monkeypatch.setattr(SyncClient, "of_volstore", False)


def take_the_bin():
    SyncClient().put("/v1/class/fast", {"PluginID": "p", "DefaultSize": 2**20, "KeepDeleted": "0"})
    return True


@pytest.mark.parametrize("steps", [("volume delete db --yes", "volume create db --class fast"), (take_the_bin,)])
async def test_a_delete_is_refused_for_another_volume_or_another_consequence(run, meanwhile, server, steps):
    await run("create db --class fast")
    meanwhile(*steps)
    assert "so nothing was changed" in await run("delete db", code=1)
    meanwhile("volume expand db --size 2MiB")
    assert "Successfully deleted" in await run("delete db")


async def test_the_question_names_the_bin_of_a_volume_without_a_class(run, meanwhile, monkeypatch):
    modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
    volume = {"ID": "db", "PluginID": "p", "Name": "db", "RequestedCapabilities": [modes]}
    await run("create -", stdin=json.dumps(volume))
    asked = []
    monkeypatch.setattr("click.confirm", lambda question, err: asked.append(question) or True)
    assert "Successfully deleted" in await run("delete db")
    assert asked == ['Delete volume "db" with its data? It stays in the bin for 24h.']


async def test_a_disk_that_was_in_use_again_is_not_destroyed(run, cluster, meanwhile, server):
    await run("create db --class fast")
    await run("delete db --yes")
    meanwhile("volume restore db", "volume delete db --yes")
    assert "so nothing was changed" in await run("bin empty db", code=1)
    assert len(cluster.driver.disks) == 1
    meanwhile()
    await run("bin empty db")
    assert cluster.driver.disks == {}


async def test_a_node_that_has_come_back_is_not_fenced_even_by_force(cli, cluster, meanwhile, server):
    def set_status(status):
        SyncClient().put("/v1/node/n1/status", {"Status": status})
        return True

    await cluster.admin("PUT", "/v1/node/n1/status", {"Status": "down"})
    meanwhile(lambda: set_status("ready"))
    refused = await cli("node", "fence", "--force", "n1")
    assert (refused.code, "so nothing was changed" in refused.stderr) == (1, True)
    meanwhile(lambda: set_status("down"))
    assert (await cli("node", "fence", "--force", "n1")).code == 0


async def test_a_class_that_has_changed_is_not_replaced(cli, cluster, meanwhile):
    meanwhile(take_the_bin)
    await cluster.admin("PUT", "/v1/class/fast", {"PluginID": "p", "SnapshotSchedule": {"Every": "1h", "Keep": "1d"}})
    refused = await cli("class", "apply", "-", stdin=b'class "fast" { plugin_id = "p" }')
    assert (refused.code, "since you read it" in refused.stderr) == (1, True), refused


async def test_a_restore_that_would_remove_more_than_it_has_listed_is_refused(
    cli, registries, meanwhile, monkeypatch, tmp_path
):
    registry, url = await registries()
    monkeypatch.setenv("VOLSTORE_ADDR", url)
    restore = ("operator", "snapshot", "restore", str(tmp_path / "backup.snap"))
    assert (await cli("operator", "snapshot", "save", restore[-1])).code == 0
    meanwhile("namespace apply newer")
    refused = await cli(*restore)
    assert (refused.code, "so nothing was changed" in refused.stderr) == (1, True), refused
    assert registry.state.namespace("newer") is not None
    meanwhile()
    assert (await cli(*restore)).code == 0


async def test_the_backups_of_a_later_volume_are_not_deleted(run, cluster, meanwhile, server):
    await run("create db --class fast")
    await run("backup setup /backups")
    await run("backup create db")
    meanwhile("volume delete db --yes", "volume create db --class fast", "volume backup create db")
    assert "so nothing was changed" in await run("backup delete db --all", code=1)
    assert len((await cluster.admin("GET", "/v1/volumes/backups"))[1]) == 2


@pytest.mark.parametrize("change", ["--remove", "/third"])
async def test_a_later_backup_target_is_not_given_up(run, cluster, meanwhile, server, change):
    await run("create db --class fast")
    await run("backup setup /backups")
    await run("backup create db")
    meanwhile("volume backup setup /second --yes")
    assert "so nothing was changed" in await run(f"backup setup {change}", code=1)
    assert (await cluster.admin("GET", "/v1/volumes/backups/target"))[1]["Target"] == "/second"


@pytest.mark.parametrize("verb", ["replace", "fence --power-off"])
async def test_a_node_that_has_come_back_is_neither_replaced_nor_powered_off(cli, cluster, meanwhile, server, verb):
    await cluster.admin("PUT", "/v1/node/n1/status", {"Status": "down"})
    meanwhile(lambda: SyncClient().put("/v1/node/n1/status", {"Status": "ready"}) or True)
    refused = await cli("node", *verb.split(), "n1")
    assert (refused.code, "so nothing was changed" in refused.stderr) == (1, True), refused


async def test_a_service_of_a_later_volume_is_not_stopped(cli, run, meanwhile, server, monkeypatch):
    misplaced = {"Problems": [{"Kind": "data-misplaced", "Text": "its data lie beside its volume"}]}
    monkeypatch.setattr("volstore.cli.services._service", lambda *_: misplaced)
    await run("create db --class fast")
    meanwhile("volume delete db --yes", "volume create db --class fast")
    refused = await cli("service", "stop", "db")
    assert (refused.code, "so nothing was changed" in refused.stderr) == (1, True), refused


async def test_a_resume_is_refused_once_more_is_at_stake(cli, cluster, meanwhile, server, monkeypatch):
    listed = [at_stake.AtStake("disk", "default", "db", "disk-1", "its time in the bin is over")]
    monkeypatch.setattr(at_stake, "listed", lambda state: listed)
    meanwhile(lambda: listed.append(listed[0]._replace(name="disk-2")) or True)
    refused = await cli("operator", "failover", "resume")
    assert (refused.code, "so nothing was changed" in refused.stderr) == (1, True), refused
    meanwhile()
    assert (await cli("operator", "failover", "resume")).code == 0
