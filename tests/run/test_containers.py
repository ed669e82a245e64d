"""Whether a service goes on in its container after its command has failed. tests/hosts has the real engines."""

import pytest

from volstore.linux.engines import containers
from volstore.run import containers as of_service

OLD, NEW = (100, 7), (200, 8)
CONTAINER = containers.Running(containers.Container(containers.DOCKER, "0" * 64), ((150, 9),), None)


@pytest.mark.parametrize(
    ("before", "after", "goes_on"),
    [(OLD, None, True), (OLD, NEW, True), (OLD, OLD, False), (None, NEW, False), (None, None, False)],
)
async def test_a_restart_of_docker_counts_although_no_search_had_found_the_container(
    monkeypatch, before, after, goes_on
):
    def show(daemon, *running):
        monkeypatch.setattr(containers, "docker_daemon", lambda: daemon)
        monkeypatch.setattr(containers, "using", lambda also: running)

    monkeypatch.setattr(of_service, "DAEMON_SECONDS", 0)
    own = of_service.ServiceContainers([], None, None)
    show(before)
    assert own.find() == []

    show(after, CONTAINER)

    assert await own.outlast(1, are_expected=True) == goes_on
