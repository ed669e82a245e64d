"""Files as people type them: each is read as it was meant, or its user learns what is wrong with it."""

import tomllib

import pytest

from volstore.agent.config import load
from volstore.cli.acl.policy_faults import explanation
from volstore.common.settings import ConfigError
from volstore.common.sizes import size_doubt
from volstore.formats.hcl import class_file, volume_file
from volstore.formats.toml import toml
from volstore.hosts.node import settings as node_settings


def a_class(lines):
    (found,), warnings = class_file.parse(f'class "c" {{\n  plugin_id = "p"\n  {lines}\n}}', "c.hcl")
    return found, warnings


def a_volume(lines):
    parsed = volume_file.parse(f'type = "csi"\nid = "v"\n{lines}', "v.hcl")
    return parsed.volumes[0], parsed.warnings


def test_values_in_a_class_stay_as_they_are_written():
    found, warnings = a_class("parameters { mode = 0770, encrypted = true, version = 4.10 }\nsecrets { pin = 0123 }")
    assert found["Parameters"] == {"mode": "0770", "encrypted": "true", "version": "4.10"}
    assert (found["Secrets"], warnings) == ({"pin": "0123"}, [])
    as_json = '{"class": {"c": {"plugin_id": "p", "parameters": {"encrypted": true}}}}'
    assert class_file.parse(as_json, "c.json").classes[0]["Parameters"] == {"encrypted": "true"}


def test_values_in_a_volume_are_decoded_as_by_nomad_with_a_warning_that_shows_no_secret():
    volume, warnings = a_volume("parameters { mode = 0770, iops = 3000, capacity = 1 }\nsecrets { pin = 0123 }")
    assert volume["Parameters"] == {"mode": "504", "iops": "3000", "capacity": "1"}
    assert [warning.partition(", as in Nomad")[0] for warning in warnings] == [
        'v.hcl:3:14: parameters.mode = 0770 is stored as "504"',
        "v.hcl:4:11: secrets.pin is stored as another text",
    ]


def test_a_size_without_a_unit_is_questioned():
    for line in ("default_size = 10", 'max_size = "10"'):
        (warning,) = a_class(line)[1]
        assert warning.startswith(f"c.hcl:3:3: {line.split()[0]}: 10 has no unit")
    assert "1024 has no unit" in a_class("default_size = 1024")[1][0]
    assert "10 has no unit" in a_volume("capacity_min = 10")[1][0]
    assert 'is read as 1MB, as the dot marks a fraction; for thousands write "1000MB"' in size_doubt("1.000 MB")
    assert [size_doubt(size) for size in ("0", "10B", "1073741824", "1.5GiB", "0.125GiB", "1,000MB")] == [""] * 6


def test_white_space_around_an_external_id_is_left_out():
    volume, warnings = a_volume('external_id = "vol-1\u00a0 "')
    assert (volume["ExternalID"], len(warnings)) == ("vol-1", 1)


@pytest.mark.parametrize(
    "text", ['// orders\n{"id": "v"}', '\n/* a * b */ # c\n[{"id": "v"}]', '{\n// the ID\n"id": "v"}']
)
def test_a_comment_in_json_is_named(text):
    with pytest.raises(volume_file.VolumeFileError, match="JSON has no comments"):
        volume_file.parse(text, "v.json")


@pytest.mark.parametrize(
    ("text", "said"),
    [
        ('namespace "prod" { policy = "Write" }', '1:20: "Write" is no policy of a namespace; did you mean "write"?'),
        ('{"namespace": {"prod": {"policy": "all"}}}', '1:25: "all" is no policy of a namespace; Allowed are deny'),
        ('\nnamespace { policy = "write" }', "2:1: this block needs a name"),
        ('namespace "a" { capabilities = ["csi-mount"] }', '1:17: "csi-mount" is no capability of a namespace'),
        ('plugin { policy = "Read" }', '1:10: "Read" is no policy of plugin; did you mean "read"?'),
    ],
)
def test_a_fault_in_a_policy_has_its_place_and_the_allowed_values(text, said):
    assert explanation(text, "p.hcl").startswith(f"p.hcl:{said}")


def test_a_place_for_backups_is_a_bucket_or_a_folder():
    def backup_to(place):
        config, warnings = load({"data_dir": "data", "backup_to": place}, {}, hostname="s1")
        return config.backup_to, warnings

    assert backup_to("S3://backups/Volstore") == ("s3://backups/Volstore", [])
    assert backup_to("/mnt/backups/") == ("/mnt/backups", [])
    for place in ("https://storage.example/backups", "S3://"):  # A server that started with these must still start.
        kept, (warning,) = backup_to(place)
        assert (kept, "neither a folder nor a bucket" in warning) == (place, True)
    with pytest.raises(ConfigError, match="names no bucket"):
        backup_to("s3://")


def test_a_nodes_settings(tmp_path):
    def read(text):
        (tmp_path / "node.toml").write_text(text)
        return node_settings.load({}, {}, str(tmp_path / "node.toml"))

    servers = 'servers = ["10.0.0.1", "http://10.0.0.2:4646"]\n'
    assert read(f'{servers}ca_file = "ca.pem"').servers == ("https://10.0.0.1:4646", "http://10.0.0.2:4646")
    assert read(servers).servers[0] == "https://10.0.0.1:4646"
    (warning,) = read('[meta]\nrack = "r1"\n\nplugin_dir = "/run/csi"').warnings
    assert warning.startswith("plugin_dir is the name of a setting")
    assert "'h\\xa01'" in read('name = "h\u00a01"').warnings[0]
    assert read('name = "h1"\n[meta]\nname = "a label"').warnings == ()


def test_written_toml_reads_back():
    settings = {"data_dir": 'a\U0001f642 "b"\\\x7f\n', "join": ["ü"], "ui": False, "count": 3}
    assert tomllib.loads(toml("A heading.", settings, {"join": "A comment."}).decode()) == settings
