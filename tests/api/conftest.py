"""The API's tests use the server of the HTTP tests."""

from tests.http.conftest import api, quiet_log, small_api

__all__ = ["api", "quiet_log", "small_api"]
