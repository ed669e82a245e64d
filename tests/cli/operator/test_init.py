"""`volstore init`: an agent accepts its files."""

from pathlib import Path

import pytest

from tests.cli.conftest import Cli, read, write
from tests.cli.operator.helpers import files, mode
from volstore.agent.config import AgentConfig, load
from volstore.registry.http.auth.caller import hash_secret
from volstore.tls.certificates import issued_by, names_of, read_certificates


def loaded(file: str) -> AgentConfig:
    config, warnings = load({}, {}, hostname="h", config_file=file)
    assert warnings == []
    return config


async def test_nodes_beside_each_other_differ_by_name_and_ports(cli: Cli) -> None:
    result = await cli("init", "cluster", "-servers", "3", "-dir", "c")
    assert (result.code, result.stdout) == (0, "Wrote c/s1.toml\nWrote c/s2.toml\nWrote c/s3.toml\n")
    configs = [loaded(f"c/s{n}.toml") for n in (1, 2, 3)]
    assert [config.http_addr for config in configs] == ["127.0.0.1:4646", "127.0.0.1:4656", "127.0.0.1:4666"]
    assert [config.raft_advertise for config in configs] == ["127.0.0.1:4647", "127.0.0.1:4657", "127.0.0.1:4667"]
    assert len({config.cluster_id for config in configs}) == 1
    assert len({config.data_dir for config in configs}) == 3
    assert all(config.data_dir.is_relative_to(Path.cwd() / "c" / "data") for config in configs)


async def test_nodes_of_their_own_machines_differ_by_name_alone_and_are_secured(cli: Cli) -> None:
    hosts = ("10.0.0.1", "2001:db8::2", "c.example.com")
    result = await cli("init", "cluster", *(part for host in hosts for part in ("-host", host)), "-region", "eu")
    assert result.code == 0, result.stderr
    texts = {
        read(f"s{n}/volstore.toml").replace(f'"s{n}"', '"?"').replace(f"server-s{n}", "server-?") for n in (1, 2, 3)
    }
    assert len({text.replace("[::]", "0.0.0.0") for text in texts}) == 1
    configs = [loaded(f"s{n}/volstore.toml") for n in (1, 2, 3)]
    for config, host in zip(configs, ("10.0.0.1", "[2001:db8::2]", "c.example.com"), strict=True):
        assert (config.raft_advertise, config.http_advertise) == (f"{host}:4647", f"{host}:4646")
    assert all(config.tls_http and config.acl_enabled and config.region == "eu" for config in configs)
    (third,) = read_certificates(Path("s3/tls/server-s3.pem"))
    assert {"s3", "c.example.com", "server.eu.volstore"} <= names_of(third)
    for n, config in enumerate(configs, 1):
        named = {config.tls_ca_file, config.tls_cert_file, config.tls_key_file}
        private = {name for name in files() if name.startswith(f"s{n}/tls/")}
        assert named == {Path("/etc/volstore", name.partition("/")[2]) for name in private}
        assert set(map(mode, private)) == {0o600}


async def test_only_the_owner_can_make_the_first_token(cli: Cli) -> None:
    result = await cli("init", "cluster", "-host", "10.0.0.1", "-host", "10.0.0.2")
    secret = read("token").strip()
    assert (mode("token"), secret in result.stdout) == (0o600, False)
    assert {loaded(f"s{n}/volstore.toml").acl_bootstrap_hash for n in (1, 2)} == {hash_secret(secret)}


async def test_another_clusters_token_is_not_overwritten(cli: Cli) -> None:
    write("token", "mine")
    result = await cli("init", "cluster", "-host", "10.0.0.1")
    assert (result.code, files(), read("token")) == (1, {"token"}, "mine")


async def test_a_trusted_network_needs_no_certificates(cli: Cli) -> None:
    assert (await cli("init", "cluster", "-host", "10.0.0.1", "-insecure")).code == 0
    assert loaded("s1/volstore.toml").insecure_bind
    assert files() == {"s1/volstore.toml", "s1.toml"}


async def test_the_files_of_machines_are_also_where_a_script_copies_them_one_by_one(cli: Cli) -> None:
    write("s2.toml", "mine")
    result = await cli("init", "cluster", "-host", "10.0.0.1", "-host", "10.0.0.2")
    assert (result.code, result.stderr) == (0, "Warning: s2.toml is not the new s2/volstore.toml: File exists\n")
    assert (read("s1.toml"), read("s2.toml")) == (read("s1/volstore.toml"), "mine")
    for name in ("server-s2.pem", "server-s2-key.pem"):
        assert (read(f"tls/{name}"), mode(f"tls/{name}")) == (read(f"s2/tls/{name}"), 0o600)
    assert f"volstore acl bootstrap {Path.cwd() / 'token'} > /dev/null\n" in result.stdout


async def test_one_more_node_joins_with_a_certificate_of_the_same_authority(
    cli: Cli, monkeypatch: pytest.MonkeyPatch
) -> None:
    assert (await cli("init", "cluster", "-host", "10.0.0.1", "-dir", "c")).code == 0
    more = ("init", "node", "-name", "s4", "-host", "10.0.0.4", "-join", "10.0.0.1", "-dir", "c")
    before = files()
    refused = await cli(*more)
    assert (refused.code, files()) == (1, before)
    assert refused.stderr == "VOLSTORE_TOKEN is not set: a server needs a management token to join\n"
    monkeypatch.setenv("VOLSTORE_TOKEN", "the-secret")
    result = await cli(*more)
    assert result.code == 0, result.stderr
    config = loaded("c/s4/volstore.toml")
    assert (config.raft_multiplier, loaded("c/s1/volstore.toml").raft_multiplier) == (2, 2)
    assert (config.raft_advertise, config.http_advertise) == ("10.0.0.4:4647", "10.0.0.4:4646")
    assert (config.join, config.tls_http, config.acl_enabled) == (("10.0.0.1:4646",), True, True)
    assert read("c/s4/join.env") == "VOLSTORE_TOKEN=the-secret\n"
    assert mode("c/s4/join.env") == 0o600
    chain, authorities = (read_certificates(Path(p)) for p in ("c/s4/tls/server-s4.pem", "c/s1/tls/ca.pem"))
    assert issued_by(chain, authorities)
    again = await cli(*more)
    assert (again.code, "c/s4/volstore.toml exists already" in again.stderr) == (1, True)


async def test_files_that_are_there_stay_as_they_are(cli: Cli) -> None:
    write("s2.toml", "mine")
    result = await cli("init", "cluster")
    assert (result.code, result.stderr) == (1, "s2.toml exists already; give another --dir, or remove it\n")
    assert read("s2.toml") == "mine"
    assert files() == {"s2.toml"}


@pytest.mark.parametrize(
    ("arguments", "text"),
    [
        (("-servers", "3", "-host", "a"), "give --host for each server, or --servers"),
        (("-host", "a", "-host", "a"), "the same host twice"),
        (("-host", "a b"), "'a b' is neither a host name nor an IP address"),
        (("-servers", "0"), "0 is not in the range"),
    ],
)
async def test_input_that_makes_no_cluster_is_refused(cli: Cli, arguments: tuple[str, ...], text: str) -> None:
    result = await cli("init", "cluster", *arguments)
    assert result.code == 2
    assert text in result.stderr
    assert files() == set()


async def test_nodes_with_ipv6_listen_there_and_a_member_may_have_its_port(cli: Cli) -> None:
    await cli("init", "node", "-name=s4", "-host=fd00::4", "-join=10.0.0.1:5656", "-join=fd00::1", "-insecure")
    config = loaded("s4/volstore.toml")
    assert (config.http_addr, config.raft_addr) == ("[::]:4646", "[::]:4647")
    assert config.join == ("10.0.0.1:5656", "[fd00::1]:4646")


@pytest.mark.parametrize(
    ("wrong", "said"), [("-name=a/b", "--name"), ("-host=10.0.0.4:4646", "--host"), ("-dir=other", "--dir must be")]
)
async def test_a_refused_node_leaves_no_file(cli: Cli, monkeypatch: pytest.MonkeyPatch, wrong: str, said: str) -> None:
    monkeypatch.setenv("VOLSTORE_TOKEN", "secret")
    refused = await cli("init", "node", "-name=s4", "-host=10.0.0.4", "-join=10.0.0.1", wrong)
    assert (said in refused.stderr, files()) == (True, set())
