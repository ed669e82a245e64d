"""The scenarios of a file share one lab and one cluster. If the file has `SET_UP = function`, that cluster begins as
the function has left it.

So a scenario gives its volumes, classes and paths names of its own, and leaves its guests with their cables plugged
in and not paused. It may leave a guest switched off: the next scenario that asks for that guest boots it.
"""

import contextlib
import os
import re
from pathlib import Path

import pytest

from tests.machines import image, program
from tests.machines.clock import FAKETIME
from tests.machines.cluster import Cluster
from tests.machines.lab import Lab
from tests.machines.progress import Progress
from tests.machines.replicas import Replicas, with_writer
from tests.machines.three_hosts import ThreeHosts
from tests.machines.year.beginning import SLOWDOWN


@pytest.fixture(scope="session")
def guest_image():
    if reason := image.lacking():
        pytest.skip(reason)
    before = os.umask(0o022)  # not all that reads a guest's files is root
    program.disks()
    yield image.build()
    os.umask(before)


@pytest.fixture(scope="module")
def cluster(guest_image, request):
    with Lab(guest_image) as lab:
        yield Cluster(lab, getattr(request.module, "SET_UP", None))


@pytest.fixture
def own_cluster(guest_image):
    """For a scenario that needs fresh guests, or that leaves its guests unfit for others."""
    with Lab(guest_image) as lab:
        yield Cluster(lab)


@pytest.fixture(scope="module")
def replicas_as_left(guest_image):
    """These scenarios have a cluster of their own, because a pulled cable would also cut a guest's NFS and iSCSI."""
    with Lab(guest_image) as lab:
        replicas = Replicas(Cluster(lab, with_writer))
        replicas.start()
        yield replicas


@pytest.fixture
def replicas(replicas_as_left):
    """A replicated volume with a writer and a standby, and without the faults that a failed scenario has left."""
    replicas_as_left.heal()
    return replicas_as_left


@pytest.fixture(scope="module")
def three(guest_image):
    """The guide's cluster with its database. Three emulated servers need slow clocks. A kernel measures its clock's
    speed at its boot, so prepared guests would keep the real speed."""
    assert FAKETIME.exists(), "the package libfaketime isn't installed"
    with Lab(guest_image, slowdown=SLOWDOWN) as lab:
        three = ThreeHosts(Cluster(lab, new_guests=True))
        three.boot()
        three.make_cluster()
        three.take_over_database()
        three.run_service()
        yield three


def pytest_addoption(parser):
    parser.addoption("--resume", action="store_true", help="leave out the files that have passed on this product code")


def pytest_configure(config):
    if not image.lacking():
        record = image.cache_folder() / "passed" / program.product_version()
        config.pluginmanager.register(Progress(record, Path(__file__).parent))


def pytest_collection_modifyitems(items):
    for item in items:
        if item.path.is_relative_to(Path(__file__).parent):
            item.add_marker(pytest.mark.timeout(3600))


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(item):
    """A failure shows the end of the server's log, and of each guest's journal and console. Only the console tells of
    a kernel's panic. The traceback is also printed at once, because pytest's own report comes only at the end of the
    run, which is long."""
    report = yield
    if report.failed:
        print(f"\n{report.longreprtext}", flush=True)  # noqa: T201
        values = getattr(item, "funcargs", {}).values()
        for lab in {value.lab for value in values if isinstance(value, Cluster | Replicas | ThreeHosts)}:
            for guest in lab.machines:
                report.sections.append((f"console of {guest.name}", _end_of_console(guest)))
        for cluster in (value for value in values if isinstance(value, Cluster)):
            report.sections.append(("log of s1", (cluster.folder / "volstore.log").read_text()[-4000:]))
            for guest in cluster.lab.machines:
                with contextlib.suppress(RuntimeError, TimeoutError):  # the guest is off, or paused
                    report.sections.append((f"journal of {guest.name}", guest.journal()))
    return report


def _end_of_console(guest):
    """It has the kernel's last messages, even if the guest has booted since, and then systemd's last lines."""
    lines = guest.console().splitlines()
    kernel = [line for line in lines if re.match(r"\[ *\d+\.\d+\]", line)]
    return "\n".join([*kernel[-100:], *lines[-10:]])
