import contextlib

import pytest

from tests.hosts.run.model import ModelHost


@pytest.fixture
def host(monkeypatch, tmp_path):
    with contextlib.closing(ModelHost(monkeypatch)) as host:
        host.replace(NOTES=tmp_path / "notes")
        yield host
