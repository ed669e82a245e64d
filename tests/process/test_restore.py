"""A restore in a cluster from `volstore setup`, with real servers, node agents and the directory plugin."""

import re

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.process.sites import a_site, status_of


@pytest.fixture(scope="module")
def site():
    """A server, and the hosts a and b with one shared folder."""
    with a_site() as site:
        site.done(*site.server("s1"))
        (site.folder / "shared").mkdir()
        for name in "ab":
            site.done(*site.node(name, "--join", site.token("node"), "--shared-dir", site.folder / "shared"))
        (plugin,) = until(lambda: site.client().request("GET", "/v1/plugins", {"type": "csi"}), "the plugin runs")
        site.client().put("/v1/class/binned", {"Name": "binned", "PluginID": plugin["ID"], "KeepDeleted": 3600 * 10**9})
        yield site


def on(site, host, verb, *arguments):
    return site.run(verb, f"--socket={site.folder}/{host}/node.sock", *arguments)


def mount(site, host, volume):
    path = site.folder / f"{volume}-on-{host}"
    code, said = on(site, host, "mount", "--class", "binned", volume, path)
    assert code == 0, said
    return path


def write(site, volume, text):
    (mount(site, "a", volume) / "data").write_text(text)
    assert on(site, "a", "unmount", volume)[0] == 0


def save(site, name):
    site.done("operator", "snapshot", "save", site.folder / name)
    return site.folder / name


@needs_root
def test_a_name_keeps_its_disk_and_its_one_writer(site):
    write(site, "db", "OLD")
    backup = save(site, "names.snap")
    site.done("volume", "delete", "db")
    write(site, "db", "NEW")
    site.done("volume", "restore", "db", "--as", "db-old")
    held = mount(site, "b", "db")
    try:
        said = site.done("operator", "snapshot", "restore", "--yes", backup)
        assert re.search(r"volume default/db keeps the disk .* belongs to volume default/db-old", said), said
        code, said = on(site, "a", "mount", "--wait", "0s", "db", site.folder / "second")
        assert (code, "node b" in said, (held / "data").read_text()) == (1, True, "NEW"), said
        assert "lists all that is here" in site.done("node", "adopt", f"--socket={site.folder}/b/node.sock")
    finally:
        assert on(site, "b", "unmount", "db")[0] == 0
    for volume, text in (("db", "NEW"), ("db-old", "OLD")):
        read = (mount(site, "a", volume) / "data").read_text()
        assert (on(site, "a", "unmount", volume)[0], read) == (0, text)
    assert "Failover is active" in site.done("operator", "failover", "resume", "--after-restore", "--yes")


@needs_root
def test_an_old_schedule_prunes_nothing_before_the_resume(site):
    def schedule(words):
        site.client().put("/v1/volume/csi/logs/facts", {"SnapshotSchedule": words})

    def snapshots():
        return set(re.findall(r"logs-auto-\d{8}-\d{6}\S*", site.done("volume", "snapshot", "list", "logs")))

    write(site, "logs", "lines")
    schedule("every 1s, kept for 1s")
    backup = save(site, "schedule.snap")
    schedule("every 1s, kept for 10m")
    until(lambda: len(snapshots()) >= 6, "snapshots collect")
    schedule("off")
    until(
        lambda: not re.search("queued|assigned", str(site.client().get("/v1/volumes/operations"))), "the schedule rests"
    )
    collected = snapshots()

    said = site.done("operator", "snapshot", "restore", "--yes", backup)
    assert ("* schedule default/logs" in said, "failover resume --after-restore" in said) == (True, True), said
    until(lambda: len(snapshots() - collected) >= 3, "new snapshots are taken")
    assert collected <= snapshots()
    assert any("no snapshot is pruned" in problem for problem in site.problems("s1"))
    assert min(collected) in site.done("operator", "failover", "status")

    said = site.done("operator", "failover", "resume", "--after-restore", "--yes")
    assert all(f"* snapshot {name} of volume default/logs" in said for name in collected), said
    until(lambda: not collected & snapshots(), "the schedule prunes")
    schedule("off")


def test_servers_keep_their_tokens_and_a_person_is_warned_of_losing_theirs():
    with a_site() as site:
        site.done(*site.server("s1"))
        backup, removed = save(site, "servers.snap"), (site.folder / "s1/admin-token").read_text().strip()
        site.done(*site.server("s2", "--join", site.token("server")), on="s2")
        site.done("server", "remove", "s1")
        own = site.client("s2").put("/v1/acl/token", {"Name": "ana", "Type": "management"})["SecretID"]

        said = site.done(
            "operator", "snapshot", "restore", "--yes", "--replace-tokens", "--token", own, backup, on="s2"
        )
        assert ("(ana)" in said, "the token that you are using ends" in said) == (True, True), said
        assert site.client("s2").get("/v1/acl/token/self")["Name"] == "server s2"
        assert [status_of(site.client("s2", secret), "GET", "/v1/acl/tokens") for secret in (removed, own)] == [403] * 2
        assert "that you are using" not in site.done("operator", "snapshot", "restore", "--yes", backup, on="s2")
