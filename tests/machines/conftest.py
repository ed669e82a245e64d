"""One lab and one cluster for all scenarios, because a boot is costly.

So a scenario gives its volumes, classes and paths names of its own, and leaves its guests with their cables plugged
in and not paused. It may leave a guest switched off: the next scenario that asks for that guest boots it.
"""

from __future__ import annotations

import contextlib
import os
from pathlib import Path

import pytest

from tests.machines import image
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab


@pytest.fixture(scope="session")
def guest_image():
    if reason := image.lacking():
        pytest.skip(reason)
    before = os.umask(0o022)  # not all that reads a guest's files is root
    yield image.build()
    os.umask(before)


@pytest.fixture(scope="session")
def cluster(guest_image):
    with Lab(guest_image) as lab:
        yield Cluster(lab)


@pytest.fixture
def own_cluster(guest_image):
    """For a scenario that needs fresh guests, or that leaves its guests unfit for others."""
    with Lab(guest_image) as lab:
        yield Cluster(lab)


def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.is_relative_to(Path(__file__).parent):
            item.add_marker(pytest.mark.timeout(3600))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """A failure shows the end of the server's log, and of each guest's journal."""
    report = yield
    if report.failed:
        for cluster in (value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Cluster)):
            report.sections.append(("log of s1", (cluster.folder / "volstore.log").read_text()[-4000:]))
            for guest in cluster.lab.machines:
                with contextlib.suppress(RuntimeError, TimeoutError):  # the guest is off, or paused
                    report.sections.append((f"journal of {guest.name}", guest.journal()))
    return report
