"""The scenarios of a file share one lab and one cluster, because a boot is costly.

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
from tests.machines.replicas import Replicas


@pytest.fixture(scope="session")
def guest_image():
    if reason := image.lacking():
        pytest.skip(reason)
    before = os.umask(0o022)  # not all that reads a guest's files is root
    yield image.build()
    os.umask(before)


def _scope_of_cluster(fixture_name, config):
    """Each file gets a new cluster, because a guest loses its iSCSI disks at a boot. The plugins of those disks would
    keep the cluster unhealthy, and the guest busy, in all later files. CI's short scenarios boot no guest twice."""
    return "session" if config.option.markexpr == "short_scenario" else "module"


@pytest.fixture(scope=_scope_of_cluster)
def cluster(guest_image):
    with Lab(guest_image) as lab:
        yield Cluster(lab)


@pytest.fixture
def own_cluster(guest_image):
    """For a scenario that needs fresh guests, or that leaves its guests unfit for others."""
    with Lab(guest_image) as lab:
        yield Cluster(lab)


@pytest.fixture(scope="module")
def replicas_as_left(guest_image):
    """These scenarios have a cluster of their own, because a pulled cable would also cut a guest's NFS and iSCSI."""
    with Lab(guest_image) as lab:
        replicas = Replicas(Cluster(lab))
        replicas.start()
        yield replicas


@pytest.fixture
def replicas(replicas_as_left):
    """A replicated volume with a writer and a standby, and without the faults that a failed scenario has left."""
    replicas_as_left.heal()
    return replicas_as_left


def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.is_relative_to(Path(__file__).parent):
            item.add_marker(pytest.mark.timeout(3600))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """A failure shows the end of the server's log, and of each guest's journal. Its traceback is also printed at once,
    because pytest's own report comes only at the end of the run, which takes hours."""
    report = yield
    if report.failed:
        print(f"\n{report.longreprtext}", flush=True)  # noqa: T201
        for cluster in (value for value in getattr(item, "funcargs", {}).values() if isinstance(value, Cluster)):
            report.sections.append(("log of s1", (cluster.folder / "volstore.log").read_text()[-4000:]))
            for guest in cluster.lab.machines:
                with contextlib.suppress(RuntimeError, TimeoutError):  # the guest is off, or paused
                    report.sections.append((f"journal of {guest.name}", guest.journal()))
    return report
