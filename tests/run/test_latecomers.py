"""What a turn does if Docker hangs or fails before the command starts. tests/hosts has the real Docker."""

import asyncio
from types import SimpleNamespace

import pytest

from volstore.run import latecomers
from volstore.run.service import News

HANGS, LATE = None, "1,/etc/app,/srv/db\n2,/srv/other\n"


@pytest.mark.parametrize(
    ("command", "lists", "may_start"),
    [
        ("docker run image", [HANGS], False),
        ("script", [HANGS], True),
        ("script", [LATE, HANGS], False),
        ("script", [LATE], False),
        ("script", [LATE, ""], True),
    ],
)
async def test_the_command_is_held_back_only_if_it_needs_docker_or_a_container_stays(
    monkeypatch, command, lists, may_start
):
    monkeypatch.setattr(latecomers, "PATIENT_SECONDS", 60 if may_start else 0.05)
    monkeypatch.setattr(latecomers, "GLANCE_SECONDS", 0)
    monkeypatch.setattr(latecomers, "_AGAIN_SECONDS", 0)
    answers = iter(lists)

    async def ps(words, seconds):
        if (answer := next(answers, lists[-1])) is HANGS:
            await asyncio.sleep(seconds)
            raise OSError("no answer")
        return answer

    async def fail_to_stop(*words):
        assert words == ("docker", "stop", "-t", "0", "1")
        raise OSError("it has failed")

    service = SimpleNamespace(command=command.split(), compose=None, paths={"db": "/srv/db"})
    engines = SimpleNamespace(present=lambda: ["docker"], is_there=lambda engine: True, run=ps, ask=fail_to_stop)
    failure = await latecomers.stop(service, News(), engines, SimpleNamespace(is_in_path="/srv/db".__eq__))
    assert (failure == "") == may_start
