"""Draws what only a terminal can show: output that is redrawn in place, progress bars and spinners. It is a module of
its own because the library rich is slow to import."""

import sys
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from types import TracebackType

from rich.console import Console
from rich.live import Live
from rich.text import Text
lazy from rich.progress import BarColumn, Progress, SpinnerColumn, TaskProgressColumn, TextColumn, TimeElapsedColumn


class Screen:
    """Shows each new output in place of the last. Other messages scroll away above it."""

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
    """Show a progress bar on stderr while the block runs. Without a `total`, it shows only the time.

    The block gets a callback, to which it passes a function that counts how much is done. That function is called only
    on a terminal, because counting may cost a request.
    """
    if not sys.stderr.isatty():
        yield lambda done: None
        return

    columns = (TextColumn("{task.description}", markup=False), BarColumn(), TaskProgressColumn(), TimeElapsedColumn())
    with Progress(*columns, console=Console(stderr=True), transient=True) as shown:
        task = shown.add_task(what, total=total)
        yield lambda done: shown.update(task, completed=done())


@contextmanager
def spinner() -> Iterator[Callable[[str], None]]:
    """Show a line with the elapsed time on stderr while the block runs. The block gets a callback that sets the line's
    text."""
    columns = (SpinnerColumn(), TimeElapsedColumn(), TextColumn("{task.description}", markup=False))
    with Progress(*columns, console=Console(stderr=True), transient=True) as shown:
        task = shown.add_task("", total=None)
        yield lambda text: shown.update(task, description=text)
