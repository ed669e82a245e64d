"""The file that `volstore drill --print-cluster` prints is complete, and reads back."""

import re
from datetime import UTC, datetime

import pytest
from click.testing import CliRunner

from volstore.cli.drill import drill
from volstore.client import Connection
from volstore.drill.targets.existing import read_cluster_file
from volstore.drill.targets.printed_file import printed_file, token_lines
from volstore.drill.targets.target import Backups, Fault, FaultKind, TargetError
from volstore.tls.certificates import create_authority

TOKEN = "c07ba3b6-2a4f-4b43-9b9f-1c3a5d8c0d5e"


def members(host="10.0.0.{}"):
    return [
        {"name": f"s{n}", "http_address": f"{host.format(n)}:5646", "raft_address": f"{host.format(n)}:5647"}
        for n in (1, 2, 3)
    ]


def read(folder, text):
    (folder / "cluster.toml").write_text(text)
    return read_cluster_file(folder / "cluster.toml", {})


@pytest.mark.parametrize(("host", "ip"), [("10.0.0.{}", "ip"), ("[fd00::{}]", "ip -6")])
def test_the_file_needs_no_other_file_and_has_four_faults(tmp_path, host, ip):
    create_authority(tmp_path, now=datetime.now(UTC))
    authority = tmp_path / "ca.pem"
    authority.write_text(f'# """ C:\\new ü\n{authority.read_text()}')
    text = token_lines(TOKEN, "tomorrow") + printed_file(
        Connection("https://a", "own", cacert=str(authority)), members(host)
    )
    assert '"own"' not in text
    authority.unlink()
    file = read(tmp_path, text)
    assert (file.access.token, len(file.access.tls.get_ca_certs())) == (TOKEN, 1)
    assert [node.url for node in file.nodes] == [f"https://{host.format(n)}:5646" for n in (1, 2, 3)]
    possible = {kind for kind in FaultKind if file.has(Fault(kind, ("s2",))) is None}
    assert possible == {"kill", "restart", "pause", "partition"}
    cut, root = Fault(FaultKind.PARTITION, ("s2",), lasts=2.5), f"ssh {host.format(2).strip('[]')} sudo "
    do, heal = ([" ".join(command).removeprefix(root) for command in of(cut, "s2")] for of in (file.do, file.heal))
    rules = [f"{ip} rule %s ipproto tcp {end} 5647 blackhole" for end in ("dport", "sport")]
    assert do[2:] == [rule % "add" for rule in rules]
    assert heal == [*(rule % "delete" for rule in rules), "systemctl stop 'volstore-drill-partition-*'"]
    for timer, undo in zip(do[:2], heal[:2], strict=True):
        assert re.fullmatch(rf"systemd-run .*--on-active=2\.5s2min .* {undo}", timer)


def test_the_file_says_where_the_backups_are(tmp_path):
    timers = read(tmp_path, printed_file(Connection(), members())).backups
    assert (timers.place, timers.key_file) == ("/var/lib/volstore-backups", None)
    assert timers.through["s2"] == ["ssh", "10.0.0.2", "sudo"]
    bucket = read(tmp_path, printed_file(Connection(), members(), "s3://saved/main", is_encrypted=True)).backups
    assert bucket == Backups("s3://saved/main", {}, tmp_path / "backup.keys")


def test_the_proxy_counts_once_its_lines_are_switched_on(tmp_path):
    create_authority(tmp_path, now=datetime.now(UTC)).certificate.rename(tmp_path / "proxy.pem")
    text = printed_file(Connection(), members())
    assert read(tmp_path, text).proxy is None
    assert read(tmp_path, re.sub(r"# (\[proxy|url|ca_file)", r"\1", text)).proxy.url == "https://PROXY:8646"


@pytest.mark.parametrize(
    ("old", "new", "error"),
    [
        ("# [proxy]", '[proxy]\nurl = "10.0.0.9"', "proxy: '10.0.0.9' is no URL"),
        ("# [proxy]", '[proxy]\nurl = "https://a"\nca_file = "absent"', "proxy: can't use the ca_file absent"),
        ('through = "ssh {host}', 'through = "ssh {hots}', "backups.through: no placeholder {hots}"),
        ("[backups]", '[backups]\nmax_age = "soon"', "backups.max_age: "),
        ("/var/lib/volstore-backups", "", "backups.place: it is empty"),
    ],
)
def test_a_wrong_proxy_or_place_is_named(tmp_path, old, new, error):
    with pytest.raises(TargetError, match=error):
        read(tmp_path, printed_file(Connection(), members()).replace(old, new))


def test_a_cluster_that_the_commands_dont_fit_is_refused():
    with pytest.raises(TargetError, match="several servers share a host"):
        printed_file(Connection(), members("127.0.0.1"))
    with pytest.raises(TargetError, match="the address of s4 is unknown"):
        printed_file(Connection(), [*members(), {"name": "s4", "http_address": ""}])


@pytest.mark.parametrize(
    ("lines", "error"),
    [
        ('token = "a"\ntoken_file = "b"', "give token or token_file, not both"),
        ('ca = "a"\nca_file = "b"', "give ca or ca_file, not both"),
        ('ca = "ü"', "ca: it has no certificate"),
    ],
)
def test_wrong_credentials_are_named(tmp_path, lines, error):
    with pytest.raises(TargetError, match=error):
        read(tmp_path, f"{lines}\n{printed_file(Connection(), members())}")


def test_the_option_stands_alone():
    refused = CliRunner().invoke(drill, ["leader-kill", "--print-cluster"])
    assert (refused.exit_code, "takes no scenario" in refused.output) == (2, True)
