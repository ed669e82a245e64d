"""The filter that `volstore setup` gives the host's LVM."""

import re

import pytest

from volstore.hosts.plugins.replicated import lvm_filter
from volstore.protocol.replicas import PORTS

SHIPPED = "# devices { filter = [] }\nlocal {\n}\n"


@pytest.fixture
def file(tmp_path, monkeypatch):
    monkeypatch.setattr(lvm_filter, "FOLDER", tmp_path)
    (tmp_path / "lvmlocal.conf").write_text(SHIPPED)
    (tmp_path / "lvmlocal.conf").chmod(0o644)
    return tmp_path / "lvmlocal.conf"


def test_the_filter_hides_only_volstores_devices_and_is_removed_again(file):
    lvm_filter.add()
    lvm_filter.add()
    (pattern,) = re.findall(r'"r\|(.*)\|"', file.read_text())
    assert [number for number in range(20000) if re.search(pattern, f"/dev/drbd{number}")] == list(PORTS)
    (step,) = lvm_filter.removing_steps()
    step.do()
    assert (file.read_text(), file.stat().st_mode & 0o777, lvm_filter.removing_steps()) == (SHIPPED, 0o644, [])


@pytest.mark.parametrize(
    ("name", "text", "warns"),
    [
        ("lvm.conf", 'devices {\n global_filter = ["r|^/dev/drbd|"]\n}', False),
        ("devices/system.devices", "", False),
        ("lvmlocal.conf", 'devices { filter = ["r|sdb|"] }', True),
    ],
)
def test_the_owners_own_choice_of_devices_stays(file, capsys, name, text, warns):
    (file.parent / "devices").mkdir()
    (file.parent / name).write_text(text)
    before = file.read_text()
    lvm_filter.add()
    assert (file.read_text(), "can hang" in capsys.readouterr().err) == (before, warns)


@pytest.mark.parametrize(
    ("setting", "warns"),
    [
        ('filter = ["r|sdb|", "a|.*|"]', True),
        ('filter = [\n"r|drbd|",\n"a/.*/"\n]', True),
        ('# filter = [ "a|.*|" ]', False),
        ('global_filter = ["a|.*|"]', False),
        ('filter = ["a|sdb|", "r|.*|"]', False),
    ],
)
def test_a_filter_that_accepts_the_links_of_all_devices_gets_a_warning(file, capsys, setting, warns):
    (file.parent / "lvm.conf").write_text(f"devices {{\n{setting}\n}}")
    lvm_filter.add()
    assert ('remove "a' in capsys.readouterr().err) == warns
