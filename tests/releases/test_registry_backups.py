"""Registry backups and their restore on real servers, also after an upgrade."""

import shutil
import subprocess
import sys
from contextlib import contextmanager

from tests.process.builds import BEFORE_0_8, PREVIOUS_RELEASE, release
from tests.registry.backup.storage import bucket
from tests.releases import trees
from volstore.registry.backup.archive import unpack
from volstore.registry.backup.destinations import destination_at

NODES = [f"0000000{number}-1111-2222-3333-000000000001" for number in (1, 2)]
GUARDED = ("--name", "s1", "--acl-enabled", "--min-heartbeat-ttl", "1h")


class Registry:
    def __init__(self, server, token):
        self.server, self.token = server, token

    def ask(self, method, path, body=None):
        return self.server.ask(method, path, body, self.token)

    def done(self, method, path, body=None):
        status, answer = self.ask(method, path, body)
        assert status == 200, answer
        return answer

    def run(self, *arguments):
        """The exit code and the output of a command that has no terminal."""
        variables = {"VOLSTORE_ADDR": f"http://127.0.0.1:{self.server.port}", "VOLSTORE_TOKEN": self.token}
        variables |= trees.environment(trees.HERE) | {"XDG_CONFIG_HOME": str(self.server.folder)}
        command = [sys.executable, "-m", "volstore", *map(str, arguments)]
        ended = subprocess.run(command, env=variables, stdin=subprocess.DEVNULL, capture_output=True, text=True)
        return ended.returncode, ended.stdout + ended.stderr

    def restore(self, *arguments):
        return self.run("operator", "backup", "restore", *arguments)

    def save(self, file):
        file.write_bytes(self.done("GET", "/v1/operator/snapshot"))
        return file

    def add(self, id):
        for node in NODES:
            plugins = {"p": {"PluginID": "p", "Healthy": True}}
            self.done("PUT", f"/v1/node/{node}", {"Name": node, "Status": "ready", "CSINodePlugins": plugins})
        modes = {"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}
        volume = {"ID": id, "Name": id, "ExternalID": id, "PluginID": "p", "Secrets": {"password": "hush"}, **modes}
        self.done("PUT", f"/v1/volume/csi/{id}", {"Volumes": [volume]})

    def writes(self, id, node):
        allocation = node.replace("1111", "aaaa")
        running = {"NodeID": node, "JobID": node, "ClientStatus": "running", "DesiredStatus": "run"}
        self.done("PUT", f"/v1/allocation/{allocation}", running)
        return self.run("volume", "claim", "--mode=write", id, allocation)[0] == 0

    def volumes(self):
        return sorted(row["ID"] for row in self.done("GET", "/v1/volumes?type=csi"))

    def health(self):
        return self.done("GET", "/v1/operator/health")

    def wait_for_problem(self, words):
        self.server.wait_until(lambda: any(words in text for text in self.health()["Problems"]))


@contextmanager
def registry(folder, *flags, tree=trees.HERE, token=""):
    with trees.server(tree, folder, *GUARDED, *flags) as server:
        yield Registry(server, token or server.ask("POST", "/v1/acl/bootstrap")[1]["SecretID"])


def test_an_upgraded_cluster_keeps_its_tokens_and_claims_and_refuses_a_strangers_backup(tmp_path):
    with registry(tmp_path / "ours", tree=release(PREVIOUS_RELEASE)) as old:
        old.add("db")
        revoked = old.done("PUT", "/v1/acl/token", {"Name": "ann", "Type": "management"})
        old.done("PUT", "/v1/namespace/prod", {"Name": "prod"})
        backup = old.save(tmp_path / "ours.snap")
    with registry(tmp_path / "ours", token=old.token) as ours, registry(tmp_path / "other") as other:
        ours.done("DELETE", f"/v1/acl/token/{revoked['AccessorID']}")
        assert ours.writes("db", NODES[0])
        ours.done("DELETE", "/v1/namespace/prod")
        code, said = ours.restore(backup)
        assert (code, "adds:\n* namespace prod\n" in said) == (0, True), said
        ours.add("later")
        code, said = ours.restore("--dry-run", backup)
        assert (code, "removes:\n* volume default/later\n" in said) == (0, True), said
        code, said = ours.restore(backup)
        assert (code, "give --yes" in said, ours.volumes()) == (1, True, ["db", "later"]), said
        assert ours.restore("--yes", backup)[0] == 0
        assert (ours.volumes(), ours.writes("db", NODES[1])) == (["db"], False)
        assert Registry(ours.server, revoked["SecretID"]).ask("GET", "/v1/acl/token/self")[0] == 403

        other.add("theirs")
        code, said = other.restore("--yes", backup)
        assert (code, "(--other-cluster)" in said, other.volumes()) == (1, True, ["theirs"]), said
        assert other.restore("--yes", "--other-cluster", backup)[0] == 0
        other.token = old.token
        assert other.volumes() == ["db"]
        other.done("DELETE", f"/v1/acl/token/{revoked['AccessorID']}")
        assert other.restore("--yes", "--other-cluster", backup)[0] == 0
        assert other.ask("GET", f"/v1/acl/token/{revoked['AccessorID']}")[0] == 404


def test_a_recovered_copy_saves_nothing_until_it_is_resumed_and_takes_its_own_backups(tmp_path):
    place, folder = destination_at(str(tmp_path)), tmp_path / "copy"
    with registry(tmp_path / "real", tree=release(PREVIOUS_RELEASE)) as real:
        real.add("db")
        revoked = real.done("PUT", "/v1/acl/token", {"Name": "ann", "Type": "management"})
        backup = real.save(tmp_path / "real" / "own.snap")
        real.done("DELETE", f"/v1/acl/token/{revoked['AccessorID']}")
    shutil.copytree(tmp_path / "real", folder)
    trees.volstore(trees.HERE, folder, "operator", "recover", "--yes", "data")
    with registry(folder, "--backup-to", tmp_path, token=real.token) as copy:
        copy.wait_for_problem("run volstore operator failover resume --after-restore")
        assert copy.restore("--yes", backup)[0] == 0
        assert copy.ask("GET", f"/v1/acl/token/{revoked['AccessorID']}")[0] == 404
        copy.wait_for_problem("run volstore operator failover resume --after-restore")
        assert (place.kept(), copy.health()["Nodes"][0]["Node"]["schedule"]["last"]) == ([], None)
        assert (
            copy.run("operator", "failover", "resume", "--after-restore")[0] == 1
        )  # The copy may lack claims, so the command asks.
        assert copy.run("operator", "failover", "resume", "--after-restore", "--yes")[0] == 0
        copy.server.wait_until(place.kept)
        assert not any("resume" in text for text in copy.health()["Problems"])


def test_an_upgraded_cluster_without_a_key_uploads_nothing_until_it_has_one(tmp_path, monkeypatch):
    settings = tmp_path / "volstore.toml"
    with bucket(monkeypatch) as name:
        place = destination_at(f"s3://{name}/main")
        settings.write_text(f'backup_to = "s3://{name}/main"\n')
        with registry(tmp_path, "--config", settings, tree=release(BEFORE_0_8)) as old:
            old.server.wait_until(place.kept)
        place.remove(place.kept()[0].name)
        with registry(tmp_path, "--config", settings, token=old.token) as ours:
            ours.wait_for_problem("Run `volstore keys create FILE`")
            assert place.kept() == []
            give_key(ours, settings)
            ours.server.wait_until(place.kept)
            assert unpack(place.read(place.kept()[0].name))[0].key
            assert not any("backup" in text for text in ours.health()["Problems"])


def give_key(ours, settings):
    assert ours.run("keys", "create", settings.with_name("backup.keys"))[0] == 0
    settings.write_text(f'{settings.read_text()}backup_key_file = "{settings.with_name("backup.keys")}"\n')
    assert ours.run("server", "reload", ours.server.process.pid)[0] == 0


def test_encrypted_data_gives_only_encrypted_backups_whose_date_outlasts_a_restart(tmp_path):
    settings, file = tmp_path / "volstore.toml", tmp_path / "a.snap"
    trees.volstore(trees.HERE, tmp_path, "keys", "create", "data.keys")
    settings.write_text(f'encryption_key_file = "{tmp_path}/data.keys"\n')
    with registry(tmp_path, "--config", settings, tree=release(PREVIOUS_RELEASE)) as old:
        old.add("db")
    with registry(tmp_path, "--config", settings, token=old.token) as ours:
        ours.wait_for_problem("no registry backup is made by s1")
        assert "the registry has no backup" in str(ours.health()["Notices"])
        for moment in ((), ("--as-of", "0s")):
            code, said = ours.run("operator", "backup", "save", *moment, file)
            assert (code, "volstore keys create FILE" in said, file.exists()) == (1, True, False), said
        assert "hush" in ours.run("volume", "export", "--secrets", "db")[1]
        assert ours.run("operator", "diff", "0s")[0] == 0
        give_key(ours, settings)
        assert "sealed under backup key" in ours.run("operator", "backup", "save", file)[1]
    with registry(tmp_path, "--config", settings, token=old.token) as ours:
        assert "(by s1)" in ours.run("operator", "health")[1]
        assert "backup" not in str(ours.health()["Notices"]) + str(ours.health()["Problems"])
