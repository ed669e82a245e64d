"""Files give the same result however they were saved, and errors name what is hard to see."""

from pathlib import Path

import pytest

from tests.saved import SAVED
from volstore.client import from_environment
from volstore.common.settings import ConfigError, Setting, Table
from volstore.common.text_files import Unreadable, decode, parse_json, parse_token, parse_toml
from volstore.drill.scenario import ScenarioError, find
from volstore.drill.targets.existing import read_cluster_file
from volstore.registry.server.config.keys import create_keys, read_keys

TOKEN = "0a1b2c3d-0000-4000-8000-00000000000f"
saved = pytest.mark.parametrize("save", SAVED.values(), ids=SAVED)


@saved
def test_the_text_is_the_same(save) -> None:
    text = '# für 名前 😀\nname = "a"\n'
    assert decode(save(text)) == text


@pytest.mark.parametrize(
    ("data", "expected"),
    [
        ("a\né".encode("cp1252"), r"byte 2 is not UTF-8 \(line 2\); save the file as UTF-8"),
        (b"\xef\xbb\xbfa\n\xe9", r"byte 5 is not UTF-8 \(line 2\)"),
        ("abc".encode("utf-16")[:-1], "byte 6 is not UTF-16-LE"),
    ],
)
def test_another_encoding_is_not_guessed(data: bytes, expected: str) -> None:
    with pytest.raises(Unreadable, match=expected):
        decode(data)


@saved
def test_settings(save, tmp_path: Path) -> None:
    (file := tmp_path / "a.toml").write_bytes(save('# a comment\nname = "sé"\n'))
    table = Table([Setting("name", "NAME", str, "", "")], "X_")
    assert table.collect({}, {}, str(file))["name"].value == "sé"


def test_a_path_that_the_locale_cannot_write_is_refused(monkeypatch: pytest.MonkeyPatch) -> None:
    table = Table([Setting("data", "DIR", str, "", "")], "X_")
    assert table.collect({"data": "für"}, {}, None)["data"].value == "für"
    monkeypatch.setattr("sys.getfilesystemencoding", lambda: "ascii")
    with pytest.raises(ConfigError, match="the locale's encoding, ascii, can't write this path"):
        table.collect({"data": "für"}, {}, None)


@saved
def test_a_drills_files(save, tmp_path: Path) -> None:
    scenario = 'about = "It dies."\n[[steps]]\nfault = "kill"\ntarget = "leader"\nlasts = "3s"\n'
    (tmp_path / "OWN.TOML").write_bytes(save(scenario))
    found = find(str(tmp_path / "OWN.TOML"))
    assert (found.about, found.objective.why) == ("It dies.", "the scenario has no [objective]")
    (tmp_path / "t").write_bytes(save(f"{TOKEN}\n"))
    (tmp_path / "c.toml").write_bytes(save('token_file = "t"\n[[nodes]]\nname = "a"\nurl = "http://127.0.0.1:1"\n'))
    assert read_cluster_file(tmp_path / "c.toml", {}).access.token == TOKEN


def test_a_scenario_in_another_format_is_said_to_be_so(tmp_path: Path) -> None:
    (tmp_path / "own.yaml").write_text("about: x\n")
    with pytest.raises(ScenarioError, match=r"own\.yaml is not read: a scenario is TOML"):
        find(str(tmp_path / "own.yaml"))


@saved
def test_encryption_keys(save, tmp_path: Path) -> None:
    create_keys(tmp_path / "keys")
    (tmp_path / "again").write_bytes(save((tmp_path / "keys").read_text()))
    assert read_keys(tmp_path / "again") == read_keys(tmp_path / "keys")


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("name = \u201cs1\u201d\n", "\u201c is a curly quote"),
        ('a = 1\nname = "s1\u201d\n', "\u201d is a curly quote"),
        ('name = "s1\u201d', "\u201d is a curly quote"),
        ('name\xa0= "s1"\n', "a no-break space"),
        ("a = 1\n\ufeffb = 2\n", "a byte order mark"),
        ("# settings\n\nname: s1\n", "YAML is not read: use TOML"),
    ],
)
def test_a_syntax_error_names_its_cause(text: str, hint: str) -> None:
    with pytest.raises(Unreadable, match=f"^f is not valid TOML: .*{hint}"):
        parse_toml(text, "f")


def test_a_curly_quote_inside_a_string_is_text() -> None:
    assert parse_toml('a = "\u201cb\u201d"', "f") == {"a": "\u201cb\u201d"}
    with pytest.raises(Unreadable, match=r"column \d+\)$"):
        parse_toml('a = "\u201cb\u201d" c\n', "f")


@pytest.mark.parametrize(
    ("text", "hint"),
    [
        ("{\u201ca\u201d: 1}", "curly quote"),
        ("---\na: 1", "YAML is not read: use JSON"),
        ("\n", "it is empty"),
        ("```json\n{}\n```", "is Markdown"),
        ("// nodes\n{}", "no comments"),
        ('{"a": 1,\n}', "comma"),
    ],
)
def test_an_error_in_json_names_its_cause(text: str, hint: str) -> None:
    with pytest.raises(Unreadable, match=f"^f is no JSON: .*{hint}"):
        parse_json(text, "f")


@pytest.mark.parametrize("text", [f"{TOKEN}\r", f" {TOKEN}\n", f"\ufeff{TOKEN}", f"\udcff\udcfe{TOKEN}\r"])
def test_what_is_around_a_token_is_dropped(text: str) -> None:
    assert from_environment({"VOLSTORE_TOKEN": text}).token == TOKEN
    assert from_environment({}, {"token": text}).token == TOKEN


def test_a_blank_token_does_not_give_way_to_another() -> None:
    assert from_environment({"VOLSTORE_TOKEN": "\r", "NOMAD_TOKEN": TOKEN}).token == ""


@pytest.mark.parametrize(("text", "found"), [(f"{TOKEN}\nmore", "several lines"), (f"\u201c{TOKEN}\u201d", "U+201C")])
def test_more_than_a_token_is_refused_without_showing_it(text: str, found: str) -> None:
    with pytest.raises(Unreadable) as raised:
        parse_token(text, "f")
    assert found in str(raised.value)
    assert TOKEN not in str(raised.value)
