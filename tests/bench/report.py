"""All measurements as one table, in Markdown and JSON, each case with its peer's figures and its budget."""

from __future__ import annotations

import os
import platform
import subprocess
from dataclasses import dataclass, field
from importlib.metadata import version
from pathlib import Path
from typing import Any

from tests.bench.budgets import BUDGETS, UNITS, Figures

PAGE = Path(__file__).parents[2] / "docs/performance.md"
_HEAD = (
    "case",
    "volstore",
    "p50 / p99 ms",
    "CPU s per 1,000",
    "RSS MiB",
    "the fastest etcd",
    "p50 / p99 ms",
    "CPU s per 1,000",
    "ratio: rate, p50, p99",
    "budget",
    "",
)
_RESULTS = ("per_s", "seconds", "last_ms", "kib_each", "growth", "worst_s", "failed", "lost", "p999_ms", "core")
_RATIOS = ("ratio_per_s", "ratio_p50_ms", "ratio_p99_ms")


@dataclass(frozen=True, slots=True)
class Row:
    """One case: its figures, and those of etcd's run that it is held against."""

    case: str
    figures: Figures
    peer: Figures = field(default_factory=dict)
    peer_name: str = ""

    @property
    def met(self) -> bool | None:
        """None where there is no budget."""
        budgets = BUDGETS.get(self.case, ())
        return all(budget.met(self.figures) for budget in budgets) if budgets else None

    def json(self) -> dict[str, Any]:
        budgets = [
            {"budget": str(budget), "met": budget.met(self.figures)} | {budget.figure: self.figures[budget.figure]}
            for budget in BUDGETS.get(self.case, ())
        ]
        return {"case": self.case, "volstore": self.figures, "etcd": self.peer, "budgets": budgets}

    def markdown(self) -> str:
        mine, peer = self.figures, self.peer
        results = [UNITS[name].format(mine[name]) for name in _RESULTS if name in mine]
        if "least_per_s" in mine:
            results.append(f"rounds from {mine['least_per_s']:,.0f} to {mine['most_per_s']:,.0f}")
        if "least_s" in mine:
            results.append(f"rounds from {mine['least_s']:.2f} to {mine['most_s']:.2f}")
        if "delay_ms" in mine:
            results.append(f"loop ≤ {mine['delay_ms']:g} ms late")
        if costs := [f"{cost:.3g}" for name, cost in mine.items() if name.startswith("cpu_us_with_")]:
            results.append(f"µs by size: {', '.join(costs)}")
        if course := [f"{mib:.0f}" for name, mib in mine.items() if name.startswith("mib_after_")]:
            results.append(f"MiB by tenths of the run: {', '.join(course)}")
        memory = _number(mine, "rss_mib")
        return _line(
            self.case,
            ", ".join(results) or f"{memory} MiB",
            _latency(mine),
            _number(mine, "cpu_s_per_1000"),
            memory,
            f"{UNITS['per_s'].format(peer['per_s'])} ({self.peer_name})" if peer else "",
            _latency(peer),
            _number(peer, "cpu_s_per_1000"),
            ", ".join(f"{mine[name]:.2f}" for name in _RATIOS if name in mine),
            ", ".join(map(str, BUDGETS.get(self.case, ()))),
            {True: "met", False: "**missed**", None: ""}[self.met],
        )


def machine() -> dict[str, Any]:
    """The machine and the versions of the figures."""
    names = Path("/proc/cpuinfo").read_text() if Path("/proc/cpuinfo").exists() else ""
    models = [line.partition(":")[2].strip() for line in names.splitlines() if line.startswith("model name")]
    described = ["git", "-C", str(PAGE.parent), "describe", "--always", "--dirty"]
    return {
        "commit": subprocess.run(described, capture_output=True, text=True).stdout.strip() or "unknown",
        "cores": os.cpu_count(),
        "processor": models[0] if models else platform.machine(),
        "kernel": platform.release(),
        "load_before": round(os.getloadavg()[0], 2),
        # How it was built matters by up to a sixth, and its version alone doesn't tell.
        "python": f"{platform.python_version()}, built {platform.python_build()[1]} with {platform.python_compiler()}",
        **{name: version(name) for name in ("volstore", "aiohttp", "pysyncobj", "uvloop", "msgspec")},
    }


def publish(setting: dict[str, Any], rows: list[Row], command: str, *, write: bool) -> None:
    """Print the rows as a table. `write`: also put it into PAGE, between the two marks that name `command`."""
    lines = [_line(*_HEAD), "|---" * len(_HEAD) + "|", *(row.markdown() for row in rows)]
    table = "; ".join(f"{name} {value}" for name, value in setting.items()) + "\n\n" + "\n".join(lines) + "\n\n"
    print(table, end="", flush=True)
    if write:
        mark = f"<!-- written by {command} -->\n"
        before, _, after = PAGE.read_text().split(mark)
        PAGE.write_text(mark.join((before, table, after)))


def _line(*cells: str) -> str:
    return "| " + " | ".join(cells) + " |"


def _latency(figures: Figures) -> str:
    return " / ".join(_short(figures[name]) for name in ("p50_ms", "p99_ms") if name in figures)


def _number(figures: Figures, name: str) -> str:
    return _short(figures[name]) if name in figures else ""


def _short(value: float) -> str:
    return f"{value:,.0f}" if value >= 99.5 else f"{value:.2g}"
