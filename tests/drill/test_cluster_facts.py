"""A report tells the owner's own writes from harm, and the probe writes through no proxy of another cluster."""

import json
from types import SimpleNamespace

import pytest

from volstore.drill import cluster_facts
from volstore.drill.exchange import Answer
from volstore.drill.report.verdict import own_volumes
from volstore.drill.targets.target import Access, Proxy, TargetError, TargetServer
from volstore.drill.volumes import NAMESPACE

TARGET = SimpleNamespace(nodes=[TargetServer("s1", "s1")], access=Access(), proxy=Proxy("proxy"))
REMOVAL = {"Index": 9, "PlainBy": "token ci", "PlainSummary": "deregistered", "Time": "2027-01-01T10:00:00.5Z"}


class Answering:
    def __init__(self, answers):
        self.answers = answers

    async def ask(self, method, url, path, parameters=None, *, within):
        found = self.answers.get(url + path)
        return Answer(404) if found is None else Answer(200, json.dumps(found).encode())

    async def close(self):
        pass


async def compared(index, history=None):
    rows = [{"Namespace": NAMESPACE, "ID": "b", "ModifyIndex": 8}]
    rows += [{"Namespace": "default", "ID": "a", "ModifyIndex": index}] if index else []
    answers = {"s1/v1/volumes": rows, "s1/v1/volume/csi/a/history": history}
    return await cluster_facts.own_since({("default", "a"): 5}, Answering(answers), TARGET)


async def test_the_drills_own_volumes_dont_count():
    own = await compared(5)
    assert (own.check.passed, own.added, own_volumes(own)) == (True, 0, "the owner's 1 volume is unchanged")


@pytest.mark.parametrize(
    ("index", "history", "line"),
    [(6, None, "written at index 6"), (None, [REMOVAL], "deregistered at 2027-01-01T10:00:00Z, by token ci")],
)
async def test_the_owner_may_write_meanwhile_and_the_report_says_so(index, history, line):
    own = await compared(index, history)
    assert (own.check.passed, own.check.history) == (True, [f"default/a: {line}"])
    assert "other clients changed 1" in own_volumes(own)


@pytest.mark.parametrize(("index", "history"), [(4, [REMOVAL]), (None, None), (None, [REMOVAL | {"Index": 5}])])
async def test_a_volume_that_went_back_or_vanished_is_harmed(index, history):
    own = await compared(index, history)
    assert not own.check.passed
    assert "harmed" in own_volumes(own)


async def test_volumes_that_cant_be_listed_arent_called_unchanged():
    assert not (await cluster_facts.own_since({}, Answering({}), TARGET)).check.passed


@pytest.mark.parametrize(
    ("behind", "error"),
    [
        ({"cluster_id": "other", "name": "x"}, "leads to x of another cluster"),
        (None, "doesn't lead"),
        ({}, "doesn't lead"),
    ],
)
async def test_a_proxy_must_lead_to_this_cluster(monkeypatch, behind, error):
    exchange = Answering({"s1/v1/operator/node": {"cluster_id": "c", "version": "1"}, "proxy/v1/operator/node": behind})
    monkeypatch.setattr(cluster_facts, "Exchange", lambda access: exchange)
    with pytest.raises(TargetError, match=error):
        await cluster_facts.read_facts(exchange, TARGET)
