"""What only a terminal shows: a part that is redrawn in place, and progress."""

from __future__ import annotations

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import TracebackType

from rich.console import Console
from rich.live import Live
from rich.text import Text


class Screen:
    """Shows each state in place of the last one. Other messages scroll away above it."""

    def __init__(self) -> None:
        self._live = Live(console=Console(), auto_refresh=False, redirect_stdout=False, redirect_stderr=False)

    def __enter__(self) -> Screen:
        self._live.start()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, traceback: TracebackType | None
    ) -> None:
        self._live.stop()

    def draw(self, text: str, complaints: str) -> None:
        self._live.update(Text.from_ansi((text + complaints).removesuffix("\n")), refresh=True)

    def say(self, text: str) -> None:
        self._live.console.print(Text(f"# {text}", style="dim"))


@contextmanager
def progress(what: str, total: int | None = None) -> Iterator[Callable[[Callable[[], int]], None]]:
    """A bar on stderr while the block runs; without a total it shows the time only.

    The block gets a callback. It passes that a function which returns how many of `total` are done. It is asked only
    where somebody watches.
    """
    if not sys.stderr.isatty():
        yield lambda done: None
        return
    from rich.progress import BarColumn, Progress, TaskProgressColumn, TextColumn, TimeElapsedColumn

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TaskProgressColumn(), TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as shown:
        task = shown.add_task(what, total=total)
        yield lambda done: shown.update(task, completed=done())


@contextmanager
def spinner() -> Iterator[Callable[[str], None]]:
    """A line on stderr while the block runs, with the time so far. The block gets a callback that sets its text."""
    from rich.progress import Progress, SpinnerColumn, TextColumn, TimeElapsedColumn

    columns = (SpinnerColumn(), TimeElapsedColumn(), TextColumn("{task.description}", markup=False))
    with Progress(*columns, console=Console(stderr=True), transient=True) as shown:
        task = shown.add_task("", total=None)
        yield lambda text: shown.update(task, description=text)
