"""What a standby says about the storage of a sick holder, which is switched off on that word."""

import asyncio
import socket
from types import SimpleNamespace

import pytest

from volstore.common.tasks import Supervisor
from volstore.hosts.node.frontends import service_reports
from volstore.hosts.node.frontends.service_reports import Witness
from volstore.hosts.run.service import News
from volstore.hosts.run.sickness import SicknessWatch
from volstore.protocol import plugin_properties
from volstore.protocol.service_events import CUT_OFF, REACHES
from volstore.protocol.work import Sickness


@pytest.mark.parametrize(
    ("provider", "is_ready", "way", "said"),
    [
        ("ebs.csi.aws.com", True, "disk:only-the-holder-has-it", []),
        ("ebs.csi.aws.com", False, "disk:only-the-holder-has-it", [CUT_OFF]),
        ("lvm.csi.volstore", True, "disk:without-a-shared-name", [REACHES]),
        ("zfs.csi.volstore", True, "disk:without-a-shared-name", []),
        ("iscsi.csi.k8s.io", True, "tcp:127.0.0.1:{open}", [REACHES]),
        ("iscsi.csi.k8s.io", True, "tcp:127.0.0.1:{closed}", [CUT_OFF]),
    ],
)
async def test_a_standby_says_that_it_reaches_the_storage_only_if_it_has_seen_that(
    provider, is_ready, way, said, monkeypatch
):
    monkeypatch.setattr(service_reports, "LOOK_SECONDS", 0)
    rows, reports, tasks = {}, [], Supervisor()

    async def call(name, request, timeout_seconds):
        rows.clear()  # This look is the last.
        return {"ready": {"value": is_ready}}

    async def attempt(key, event, **more):
        reports.append(event)

    fingerprint = SimpleNamespace(properties=plugin_properties.read({}, plugin_properties.MANIFEST, provider))
    plugin = SimpleNamespace(driver=SimpleNamespace(call=call), fingerprint=fingerprint)
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        ways = [way.format(open=server.getsockname()[1], closed=closed.getsockname()[1])]
        sickness = Sickness(index=1, plugin_ids=["p"], ways=ways)
        rows["default", "db1"] = SimpleNamespace(service=SimpleNamespace(sickness=sickness))
        watches = []
        starter = SimpleNamespace(start=lambda work: watches.append(tasks.start(work)))
        Witness({"p": plugin}, SimpleNamespace(attempt=attempt), lambda: rows, starter).follow()
        await asyncio.gather(*watches)
    assert reports == said


async def test_a_holder_of_several_volumes_names_only_the_ways_of_the_one_that_hangs():
    """Otherwise the server of the other volume would answer the standby, and an outage would fence the holder."""
    reports = asyncio.Queue()
    agent = SimpleNamespace(done=lambda do, asked: reports.put(asked))
    news = News()
    news.is_queued = True
    sickness = SicknessWatch(news, agent, None, {"db": "/", "wal": "/"}, 0)
    sickness._storage = [
        SimpleNamespace(ways=["tcp:127.0.0.1:1"], doubt="", is_hung=False),
        SimpleNamespace(ways=["tcp:127.0.0.2:1"], doubt="the storage of wal doesn't answer", is_hung=True),
    ]
    telling = asyncio.create_task(sickness._tell_sickness())
    try:
        assert (await asyncio.wait_for(reports.get(), 30))["Ways"] == ["tcp:127.0.0.2:1"]
    finally:
        telling.cancel()
