"""Divides the tests into three parts: quick (`make test`), slow (`make test-slow`) and nightly (`make nightly`).
CI runs the first two. Each test is in exactly one part. Without `--part`, pytest runs all the tests that it is given.

A test is slow if it has the marker `slow`, or if its file is listed here. A slow test with the marker `main_job` is in
the quick part all the same, so that the quick part shows the main job with real processes. Whole files are listed here
rather than marked, because each worker would otherwise import them only to leave them out.

A test with the marker `nightly` is in the nightly part, whatever its file and its other markers. That marker is for a
simulator's tests of itself, and for fixed seeds beyond the first few. It is not for the only test of a rule that
protects data, for a seed that once found a fault, or for a release's data.
"""

from collections import Counter
from fnmatch import fnmatch
from functools import cache
from pathlib import Path

import pytest

TESTS = Path(__file__).parent
SLOW_FILES = {
    "api/acl": "acl_fuzz acl_sight",
    "api/common": "filters",
    "api/login": "login",
    "api/volumes": "lists register_forms",
    "backup": "destinations",
    "cli": "agent main",
    "cli/nomad": "import_nomad",
    "cli/operator": "operator",
    "cluster/member": "intake log lost_logs slow_links",
    "cluster/net": "outsiders strangers transport",
    "cluster/storage": "journal_crashes",
    "core": "laws",
    "core/acl": "access_laws",
    "core/attachments": "several_at_once",
    "core/claims": "claim_laws",
    "core/lifecycle": "seeds",
    "core/store": "logtime",
    "deploy": "guide operator_pages packages",
    "docs": "examples",
    "drill": "drill_command hosts load run scenarios",
    "drill/checks": "outage shrinking",
    "drill/faults": "faults",
    "drill/report": "browser page",
    "drill/targets": "existing",
    "formats/hcl": "grammar",
    "http/json": "large_bodies",
    "http/server": "every_route fuzz",
    "http/watch": "blocking wakeups",
    "http/wire": "hostile pipelining",
    "node": "fencing fleet new_cluster partitions",
    "node/frontends": "comebacks engines holds requests",
    "node/host": "disks hidden_mounts user_paths",
    "node/lifecycle": "usage whole_life",
    "node/plugins": "host_volumes",
    "node/reconcile": "agent_crashes driver_faults leaving steps",
    "node/simulation": "*",
    "process": "*",
    "releases": "side_by_side stored surface",
    "run": "run",
    "server/leader": "scheduled_backups",
    "setup": "leaving leaving_slips setup storage unfinished",
    "simulation": "*",
    "simulation/failover": "*",
    "ui": "*",
}
"""By folder, the names of the slow files without `test_` and `.py`."""


@cache
def is_slow_file(path):
    if not path.is_relative_to(TESTS):
        return False
    names = SLOW_FILES.get(path.parent.relative_to(TESTS).as_posix(), "")
    return any(fnmatch(path.name, f"test_{name}.py") for name in names.split())


def nightly(values):
    """Return these values of a test's parameter, marked for the nightly part."""
    return [pytest.param(value, marks=pytest.mark.nightly) for value in values]


def pytest_addoption(parser):
    parser.addoption("--part", choices=("quick", "slow", "nightly"), help="run only this part (tests/parts.py)")


def pytest_ignore_collect(collection_path, config):
    if config.getoption("part") == "quick" and is_slow_file(collection_path):
        return None if "mark.main_job" in collection_path.read_text() else True
    return None


def _part_of(item):
    if item.get_closest_marker("nightly"):
        return "nightly"
    slow = is_slow_file(item.path) or item.get_closest_marker("slow")
    return "slow" if slow and not item.get_closest_marker("main_job") else "quick"


def pytest_collection_modifyitems(config, items):
    if part := config.getoption("part"):
        config.hook.pytest_deselected(items=[item for item in items if _part_of(item) != part])
        items[:] = [item for item in items if _part_of(item) == part]


@pytest.hookimpl(trylast=True)
def pytest_terminal_summary(terminalreporter, config):
    """Say what did not run, and how to run it."""
    skipped = terminalreporter.stats.get("skipped", [])
    reasons = Counter(report.longrepr[2].removeprefix("Skipped: ") for report in skipped)
    lines = [f"{count} skipped: {reason}" for reason, count in reasons.most_common()]
    if any("root" in reason for reason in reasons):
        lines.append("Without root, no test has mounted a volume. To run those tests too: sudo make test")
    if any(reason.startswith("there is no ") for reason in reasons):
        lines.append("On Debian, .ci/run installs every program that the tests need.")
    if config.getoption("part") == "quick":
        lines.append("The slow tests (simulators, fuzzers, browsers, whole clusters) are in: make test-slow")
        lines.append("As root, make test-hosts has real systemd and engines, and make test-machines real storage.")
    if config.getoption("part") == "slow":
        lines.append("The simulators' tests of themselves, and most of their fixed seeds, are in: make nightly")
    if lines:
        terminalreporter.section("not run")
        for line in lines:
            terminalreporter.write_line(line)
