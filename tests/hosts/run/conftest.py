import contextlib

import pytest

from tests.hosts.run.model import ModelHost


@pytest.fixture
def host(monkeypatch):
    with contextlib.closing(ModelHost(monkeypatch)) as host:
        yield host
