"""The data directory of a server from setup is refused on another machine."""

from types import SimpleNamespace

import pytest

from volstore.linux import machine_ids
from volstore.registry.server import machine_binding


@pytest.fixture
def config(tmp_path):
    (tmp_path / "admin-token").touch()
    return SimpleNamespace(name="s1", data_dir=tmp_path, tls_ca_file=tmp_path / "ca.pem")


@pytest.fixture
def start(config, tmp_path, monkeypatch):
    """Gives a function that tells whether the server starts on a machine with these IDs."""
    monkeypatch.setattr(machine_ids, "_FIRMWARE", tmp_path / "only-for-root")
    monkeypatch.setattr(machine_ids, "_SYSTEM", tmp_path / "machine-id")
    monkeypatch.setenv("CREDENTIALS_DIRECTORY", str(tmp_path))

    def starts(firmware, system):
        (tmp_path / "product_uuid").write_text(firmware)
        (tmp_path / "machine-id").write_text(f"{system}\n")
        if machine_binding.why_foreign(config):
            return False
        machine_binding.bind(config)
        return True

    return starts


@pytest.mark.parametrize(
    ("first", "then", "starts"),
    [
        (("a", "1"), ("a", "1"), True),
        (("a", "1"), ("b", "1"), False),
        (("a", "1"), ("a", "2"), True),
        (("a", "1"), ("none", "1"), True),
        (("a", "1"), ("none", "2"), False),
        (("none", "1"), ("none", "2"), False),
        (("none", "1"), ("a", "1"), True),
        (("none", ""), ("b", "2"), True),
    ],
)
def test_the_best_id_that_both_starts_know_decides(start, first, then, starts):
    assert start(*first)
    assert start(*then) == starts
    assert start(*first)


def test_an_id_that_becomes_readable_is_noted_and_stays(start):
    assert [start(firmware, "1") for firmware in ("none", "a", "none", "b")] == [True, True, True, False]


def test_a_server_that_is_not_from_setup_moves_freely(start, tmp_path):
    (tmp_path / "admin-token").unlink()
    assert [start("a", "1"), start("b", "2")] == [True, True]


def test_a_damaged_note_is_refused_with_the_cure(config, tmp_path):
    (tmp_path / "machine").write_text("{")
    assert f"`rm {tmp_path}/machine`" in machine_binding.why_foreign(config)
