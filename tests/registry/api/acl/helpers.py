"""Helpers that the tests of access control over HTTP share."""

from collections.abc import Awaitable, Callable
from typing import Any

from tests.registry.http.conftest import Api

METHOD = {
    "Name": "x",
    "Type": "JWT",
    "TokenLocality": "local",
    "MaxTokenTTL": "1h",
    "Config": {"JWKSURL": "https://id.example.org/keys"},
}


class Behind:
    """A node that lags until a barrier makes it catch up."""

    def __init__(self, api: Api, late: Callable[[], Any]) -> None:
        registry = api.registry
        self.late: Callable[[], Any] | None = late
        self._barrier: Callable[..., Awaitable[Any]] = registry.barrier
        registry.barrier = self.barrier  # type: ignore[method-assign]  # replaced for one moment

    async def barrier(self, *, stale: bool, **times: float) -> Any:
        if not stale and self.late is not None:
            late, self.late = self.late, None
            late()
        return await self._barrier(stale=stale, **times)
