"""Whether a service goes on in its container after its command has failed. tests/real_hosts has the real engines."""

from types import SimpleNamespace

import pytest

from volstore.hosts.run.containers import running
from volstore.linux.engines import containers

OLD, NEW = (100, 7), (200, 8)
CONTAINER = containers.Running(containers.Container(containers.DOCKER, "0" * 64), ((2**62, 9),), None)


def of_a_script():
    members = SimpleNamespace(own=set(), named=set(), of_project=set(), is_labelled=False)
    return running.ServiceContainers([], None, None, SimpleNamespace(project=None), members)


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

    monkeypatch.setattr(running, "DAEMON_SECONDS", 0)
    own = of_a_script()
    show(before)
    assert own.find() == []

    show(after, CONTAINER)
    own.note_end(1)

    assert await own.outlast(1) == goes_on


@pytest.mark.parametrize(
    ("first_lives", "status", "began", "reads", "counts"),
    [
        (True, 0, 5, False, True),  # A script has detached two containers.
        (True, 0, 5, True, False),
        (True, 1, 5, False, False),  # The client has lost its daemon.
        (False, 0, 5, False, False),  # The database has ended, and a helper was started beside it.
        (False, 0, 15, False, True),  # A migration has ended, and the script has then detached the database.
    ],
)
async def test_a_second_container_keeps_the_service_alive_only_if_it_came_with_the_command(
    first_lives, status, began, reads, counts
):
    own, second = of_a_script(), SimpleNamespace(container="second", began=began)
    own._began, own._first, own._first_seen = 0, SimpleNamespace(container="first", lives=first_lives), 10
    own.find, own.only_reads = lambda: [second], lambda each: reads
    own.note_end(status)
    assert own.alive() == [second] * counts
