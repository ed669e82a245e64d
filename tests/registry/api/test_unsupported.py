"""Nomad's routes that volstore doesn't have: empty lists for common tools, and an explanation for all others."""

import asyncio
import time

import pytest

from tests.process.agents import until
from tests.registry.http.conftest import Api
from volstore.registry.api.unsupported import EMPTY_LISTS


@pytest.mark.parametrize("path", [endpoint.route.removeprefix("GET ") for endpoint in EMPTY_LISTS])
async def test_lists_of_what_is_not_here_are_empty(api: Api, path: str) -> None:
    assert (await api.get(f"{path}?prefix=x&per_page=10&namespace=*"))[::2] == (200, [])
    status, _, text = await api.get(f"{path}?filter=%28%28")
    assert (status, "failed to read filter expression" in text) == (400, True)


async def test_a_query_for_a_job_waits_as_long_as_it_asked_to(api: Api) -> None:
    _, headers, _ = await api.get("/v1/jobs")
    began = time.monotonic()
    waiting = asyncio.create_task(api.get(f"/v1/jobs?index={headers['X-Nomad-Index']}&wait=50ms"))
    await until(lambda: len(api.registry.watch) or waiting.done())
    await api.report_node()
    assert (await waiting)[::2] == (200, [])
    assert time.monotonic() - began >= 0.05


async def test_a_feature_that_is_not_here_is_said_in_a_sentence(api: Api) -> None:
    status, _, text = await api.get("/v1/job/web/allocations")
    assert (status, text) == (
        404,
        "volstore has nothing here: it has no jobs: a scheduler runs them, and reports its allocations with "
        "PUT /v1/allocations",
    )
