"""Runs the list of checks on a bare state."""

from volstore.registry.api.health.report import limited
from volstore.registry.health import checks
from volstore.registry.health.nodes.flapping import Flapping
from volstore.registry.health.storage.board import Board
from volstore.registry.health.storage.storage_board import StorageBoard
from volstore.registry.server.notify.deciding import News, Trouble
from volstore.registry.server.notify.messages import message_of


def seen(state, flapping=None, **more):
    return checks.Seen(state, Board(b""), StorageBoard(b""), flapping or Flapping(), **more)


def of_registry(state, now):
    """Yield the problems and warnings at this date."""
    return filter(checks.is_detail, checks.of_cluster(seen(state, now=now)))


def of_volume(state, volume, now):
    return filter(checks.is_detail, checks.of_volume(seen(state, now=now), volume))


def details(state, flapping=None):
    """Return what health lists in `Details` now."""
    return limited(state, filter(checks.is_detail, checks.of_cluster(seen(state, flapping))))


def title_of(problem):
    """The title of the notification that announces this problem."""
    return message_of(News([], [Trouble(problem.text)], [], [], None), "s1").title
