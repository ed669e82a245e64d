"""Figures as tables: with their budgets for the terminal, and without them for docs/reference/performance.md."""

import os
import platform
from dataclasses import dataclass
from importlib.metadata import version
from pathlib import Path

PAGE = Path(__file__).parents[2] / "docs/reference/performance.md"

Figures = dict[str, float]


@dataclass(frozen=True, slots=True)
class Row:
    """One case. `most` is its budget: for the ratio to `beside` if that is given, else for the figure."""

    case: str
    figure: float
    unit: str
    beside: float | None = None
    most: float | None = None
    note: str = ""

    @property
    def judged(self) -> float:
        return self.figure if self.beside is None else self.figure / self.beside

    @property
    def budget(self) -> str:
        if self.most is None:
            return ""
        unit = self.unit if self.beside is None else ""
        return f"≤ {self.most:,.10g}{unit}, {'met' if self.judged <= self.most else '**missed**'}"

    def cells(self) -> list[str]:
        compared = ["", ""] if self.beside is None else [short(self.beside) + self.unit, short(self.judged)]
        return [self.case, short(self.figure) + self.unit, *compared, self.budget, self.note]


def short(value: float) -> str:
    """Three digits, or all before the point."""
    return f"{value:,.0f}" if abs(value) >= 99.95 else f"{value:.3g}"


def machine() -> str:
    """The release and the machine."""
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    models = [line.partition(":")[2].strip() for line in lines if line.startswith("model name")]
    processor = models[0] if models else platform.machine()
    return f"Release {version('volstore')}; {os.cpu_count()} cores, {processor}; Python {platform.python_version()}"


def table(rows: list[Row], beside: str, *, budgets: bool = True) -> str:
    """`beside`: the heading of the figures that ours are held against. Empty columns are left out."""
    lines = [["case", "volstore", beside, "ratio", "budget", "also"], *(row.cells() for row in rows)]
    filled = [place for place in range(len(lines[0])) if any(line[place] for line in lines[1:])]
    if not budgets:
        filled = [place for place in filled if lines[0][place] != "budget"]
    head, *body = ("| " + " | ".join(line[place] for place in filled) + " |\n" for line in lines)
    return "".join([head, "|---" * len(filled) + "|\n", *body])


def write(part: str, text: str) -> None:
    """Put `text` into PAGE, between the part's two marks."""
    mark = f"<!-- bench {part} -->\n"
    before, _, after = PAGE.read_text().split(mark)
    PAGE.write_text(mark.join((before, f"{text}\n", after)))
