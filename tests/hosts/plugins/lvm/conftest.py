import pytest

from tests.hosts.plugins.lvm.model import Model
from volstore.hosts.plugins.lvm import declaration, devices, programs, storage


@pytest.fixture
def model(tmp_path, monkeypatch):
    return modelled(tmp_path, monkeypatch)


def modelled(tmp_path, monkeypatch, kind=Model):
    """Make the plugin call a model in place of LVM's programs."""
    (tmp_path / "mapper").mkdir()
    (tmp_path / "machine-id").write_text("0123\n")
    model = kind(tmp_path / "mapper")
    monkeypatch.setattr(programs, "run", model.run)
    monkeypatch.setattr(programs, "find", lambda name: name)
    monkeypatch.setattr(devices, "MAPPER", model.mapper)
    monkeypatch.setattr(declaration, "_MACHINE_ID", tmp_path / "machine-id")
    monkeypatch.setattr(storage, "read_from_each", lambda disks: None)
    return model
