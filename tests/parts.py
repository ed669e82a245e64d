"""Divides the tests into three parts: quick (`make test`), slow (`make test-slow`) and nightly (`make nightly`).
Each test is in exactly one part. Without `--part`, pytest runs all the tests that it is given.

A test is slow if it was measured as heavy (`heavy.py`), so a new test is quick until `make measure` has seen it. A test
with the marker `main_job` is quick whatever it costs. Those few tests show the main job with real processes, or find
many kinds of bugs at once.

A test that needs a library which `make test` doesn't install is slow whatever it costs. Such a test has the marker
`slow`. If its file can't even be imported without the library, the file is in `NEED_ALL_LIBRARIES`.

A test with the marker `nightly` is in the nightly part, whatever its cost and its other markers. That marker is for a
simulator's tests of itself, and for fixed seeds beyond the first few. It is not for the only test of a rule that
protects data, for a seed that once found a fault, or for a release's data.
"""

import json
from collections import Counter
from functools import cache
from pathlib import Path
from zlib import crc32

import pytest

from tests import heavy

TESTS = Path(__file__).parent
NEED_ALL_LIBRARIES = (
    "tests/registry/ui/",
    "tests/drill/report/test_browser.py",
    "tests/registry/api/acl/test_acl_fuzz.py",
    "tests/registry/http/server/test_fuzz.py",
    "tests/test_affected.py",
)
"""These import Playwright, Schemathesis or grimp."""
OUTCOMES = "Outcomes of this share: "
"""This begins the line that `quick.py` adds up."""


def nightly(values):
    """Return these values of a test's parameter, marked for the nightly part."""
    return [pytest.param(value, marks=pytest.mark.nightly) for value in values]


def pytest_addoption(parser):
    parser.addoption("--part", choices=("quick", "slow", "nightly"), help="run only this part (tests/parts.py)")
    parser.addoption("--share", default="1/1", help="run only this share of the files, such as 1/3 (tests/quick.py)")
    parser.addoption("--measure", action="store_true", help=f"renew {heavy.RECORD} for the tests that run")


def pytest_configure(config):
    if config.getoption("measure"):
        config.pluginmanager.register(heavy.Measurement())
    if config.getoption("part") == "quick":
        config.option.ignore = [*(config.option.ignore or ()), *(config.rootpath / path for path in NEED_ALL_LIBRARIES)]


@cache
def _is_in_share(file, config):
    """Tests of one `xdist_group` must not run at the same time, so all files with that marker are in one share."""
    number, count = map(int, config.getoption("share").split("/"))
    key = b"" if b"mark.xdist_group" in file.read_bytes() else f"{file.parent.name}/{file.name}".encode()
    return crc32(key) % count + 1 == number


def pytest_ignore_collect(collection_path, config):
    return True if collection_path.match("test_*.py") and not _is_in_share(collection_path, config) else None


def _part_of(item, heavy_functions):
    markers = {marker.name for marker in item.iter_markers()}
    if "nightly" in markers:
        return "nightly"
    if "slow" in markers or item.nodeid.startswith(NEED_ALL_LIBRARIES):
        return "slow"
    return "slow" if heavy.function_of(item) in heavy_functions and "main_job" not in markers else "quick"


def pytest_collection_modifyitems(config, items):
    items[:] = [item for item in items if _is_in_share(item.path, config)]  # pytest never ignores a file that is named.
    if wanted := config.getoption("part"):
        heavy_functions = heavy.read(config.rootpath)
        parts = {item: _part_of(item, heavy_functions) for item in items}
        config.hook.pytest_deselected(items=[item for item in items if parts[item] != wanted])
        items[:] = [item for item in items if parts[item] == wanted]


def about_skips(reasons):
    """Return the lines that say why tests were skipped, and how to run them."""
    lines = [f"{count} skipped: {reason}" for reason, count in Counter(reasons).most_common()]
    if any("root" in reason for reason in reasons):
        lines.append(
            "Without root, no test has mounted a volume. To run those tests too, repeat the command with sudo."
        )
    if any(reason.startswith("there is no ") for reason in reasons):
        lines.append("On Debian, .ci/run installs every program that the tests need.")
    return lines


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter, config):
    stats = terminalreporter.stats
    skipped = [report.longrepr[2].removeprefix("Skipped: ") for report in stats.get("skipped", ())]
    if config.getoption("share") != "1/1":
        failed = [report.nodeid for kind in ("failed", "error") for report in stats.get(kind, ())]
        outcomes = {"passed": len(stats.get("passed", ())), "failed": failed, "skipped": skipped}
        terminalreporter.write_line(OUTCOMES + json.dumps(outcomes))
        return
    lines = about_skips(skipped)
    if config.getoption("part") == "slow":
        lines.append("The simulators' tests of themselves, and most of their fixed seeds, are in: make nightly")
    if lines:
        terminalreporter.section("not run")
        for line in lines:
            terminalreporter.write_line(line)
