"""The API's tests use the server of the HTTP tests."""

import asyncio

import pytest

from tests.registry.http.conftest import api, quiet_log, small_api

__all__ = ["api", "quiet_log", "small_api"]


@pytest.fixture
def no_wait_for_a_leader(monkeypatch):
    """A registry that is cut off gives up at once, instead of at the request's deadline."""
    monkeypatch.setattr("tests.registry.http.registry._until", lambda deadline: asyncio.sleep(0))
