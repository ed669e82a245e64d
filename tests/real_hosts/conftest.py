"""A lab for one test, or for all tests of a file."""

import compileall
import os

import pytest

from tests.real_hosts import root
from tests.real_hosts.host import CHECKOUT
from tests.real_hosts.lab import Lab


@pytest.fixture(scope="session")
def lab_root():
    if reason := root.lacking():
        pytest.skip(reason)
    for package in ("volstore", "cluster"):
        compileall.compile_dir(CHECKOUT / package, quiet=1)  # hosts can't write there, and would compile at each start
    before = os.umask(0o022)  # not all that reads a host's files is root
    yield root.build()
    os.umask(before)


def _lab(lab_root, tmp_path_factory):
    lab = Lab(lab_root, tmp_path_factory.mktemp("lab"))
    yield lab
    lab.close()


lab = pytest.fixture(_lab, name="lab")
module_lab = pytest.fixture(_lab, name="module_lab", scope="module")


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """A failure shows the end of each host's journal."""
    report = yield
    if report.failed:
        for lab in (value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Lab)):
            for host in lab.hosts:
                if host.is_on:
                    host.freeze(False)
                    report.sections.append((f"journal of {host.name}", host.journal()))
    return report
