"""A background task never fails unnoticed."""

import asyncio

import pytest

from volstore.common.tasks import Supervisor, first_failure, log_only, wait_for


async def broken():
    raise RuntimeError("planted")


async def test_a_failure_is_reported_at_once_and_an_ordinary_end_is_not():
    failures = []
    supervisor = Supervisor(failures.append)
    await asyncio.wait([supervisor.start(broken()), supervisor.start(asyncio.sleep(0))])
    assert [str(error) for error in failures] == ["planted"]


async def test_stop_ends_all_tasks_and_reports_a_failure_of_their_clean_up():
    async def with_clean_up():
        try:
            await asyncio.Event().wait()
        finally:
            await broken()

    failures = []
    supervisor = Supervisor(failures.append)
    tasks = [supervisor.start(asyncio.Event().wait()), supervisor.start(with_clean_up())]
    await asyncio.sleep(0)
    await supervisor.stop()
    assert all(task.done() for task in tasks)
    assert [str(error) for error in failures] == ["planted"]


async def test_stop_lets_tasks_finish_within_their_grace():
    supervisor = Supervisor()
    task = supervisor.start(asyncio.sleep(0.01, "finished"))
    await supervisor.stop(grace_seconds=600)
    assert task.result() == "finished"


async def test_a_failed_duty_ends_the_process_and_a_failed_request_is_only_logged(caplog):
    watching = asyncio.create_task(first_failure())
    await asyncio.sleep(0)
    await asyncio.wait([Supervisor(log_only).start(broken())])
    await asyncio.sleep(0)
    assert "planted" in caplog.text
    assert not watching.done()
    Supervisor().start(broken())
    with pytest.raises(RuntimeError, match="planted"):
        await watching


async def test_wait_for_says_whether_the_event_came():
    event = asyncio.Event()
    assert not await wait_for(event, 0.001)
    event.set()
    assert await wait_for(event, 0)
    assert await wait_for(event, None)
