"""A dead host is one problem of health, with its effects below it."""

from tests.problems import details
from tests.registry.api.attachments.helpers import fleet, put
from tests.registry.api.helpers import join
from tests.registry.api.operator.helpers import judged, status
from tests.registry.core.machine import Machine
from tests.registry.http.guarded import MANAGEMENT
from volstore.registry.api.operator.causes import causes_of
from volstore.registry.core.nodes.naming import node_name
from volstore.registry.health.nodes.flapping import Flapping
from volstore.registry.health.nodes.problems import PLUGIN_UNHEALTHY
from volstore.registry.health.problem import Problem
from volstore.registry.health.servers.problems import SERVER, Report, judge, silent_server

__all__ = ["fleet"]


def grouped(state, problems):
    causes = causes_of(state, problems)
    return [(cause.text, [problems[position].kind for position in cause.effects]) for cause in causes]


def test_the_problems_of_a_silent_server_are_known_as_its_own():
    found = judged(status("s1", fault="its disk fails"), status("s2"), "s3")
    assert len(found.problems) == 3
    assert [silent_server(problem) for problem in found.problems] == ["", "s3", "s3"]


def test_the_advice_to_read_a_servers_log_names_that_server():
    found = judged(status("s1", fault="its disk fails"), status("s2", version="0.0.1"), "s3")
    hosts = {problem.subject: problem.cure.partition("`journalctl -u volstore` on ")[2] for problem in found.problems}
    assert hosts == {"s1/fault": "s1.", "s3/silent": "s3.", "versions": "each server."}


async def test_a_dead_host_explains_the_problems_of_its_server_its_node_and_its_service(fleet):
    await join(fleet, "n1", "n2")
    assert (await put(fleet, "/v1/node/n1/status", {"Status": "down"}, MANAGEMENT))[0] == 200
    state = fleet.registry.state
    name, of_node = node_name(state, "n1"), details(state, Flapping())
    problems = [Problem(SERVER, "slow disk"), Problem(SERVER, "no answer", subject=f"{name}/silent"), *of_node]
    (text, kinds), alone = grouped(state, problems)
    assert text == f"host {name} is down"
    assert {SERVER, "node-down", "service-down"} <= set(kinds)
    assert len(kinds) == len(problems) - 1
    assert alone == ("slow disk", [])


async def test_a_server_and_a_plugin_are_causes_too_and_nothing_is_left_out(fleet):
    problems = [
        Problem("mount-missing", "not mounted", "n1", "nfs"),
        Problem(PLUGIN_UNHEALTHY, "nfs mounts nothing", plugin_id="nfs"),
        Problem(PLUGIN_UNHEALTHY, "more aren't listed"),
        Problem("mount-broken", "broken", "n1", "lvm"),
        Problem(SERVER, "no answer", subject="s3/silent"),
    ]
    assert grouped(fleet.registry.state, problems) == [
        ("server s3 does not answer", [SERVER]),
        ("nfs mounts nothing", ["mount-missing"]),
        ("more aren't listed", []),
        ("broken", []),
    ]


async def test_failing_backups_of_several_volumes_are_one_cause(fleet):
    failed, late, damaged = Problem("backup-fails", "a"), Problem("backup-old", "b"), Problem("backup-damaged", "c")
    assert grouped(fleet.registry.state, [failed, damaged]) == [("a", []), ("c", [])]
    assert grouped(fleet.registry.state, [failed, damaged, late]) == [
        ("several backups of volumes have failed or are late", ["backup-fails", "backup-old"]),
        ("c", []),
    ]


def test_a_server_that_answers_with_an_error_is_not_called_silent():
    asked = status("s1")
    reports = [Report("s1", asked), Report("s2", status("s2")), Report("s3", None, "it answered 429", refuses=True)]
    causes = causes_of(Machine().state, judge(asked, reports).problems)
    assert [cause.text for cause in causes] == ["s3 is running, but its state is unknown: it answered 429"]
