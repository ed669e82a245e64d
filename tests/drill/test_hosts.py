"""The drills of hosts: their checks find what they look for, and one of them really runs."""

import json
import subprocess
import sys

import pytest

from tests.drill.helpers import left_of
from volstore.drill.hosts import records
from volstore.drill.hosts.records import Record
from volstore.drill.hosts.scenarios import SCENARIOS
from volstore.drill.targets import namespaces

A = [Record("a/1", number, 1.0 + number) for number in (1, 2, 3)]
B = [Record("b/1", number, 14.0 + number) for number in (1, 2)]


def failed(synced, stored, most=20):
    found = records.checks(synced, stored, records.outage(synced, "a", 4.5), most)
    return {check.name: [check.detail, *check.history] for check in found if not check.passed}


def test_a_clean_handover_passes_also_with_a_last_record_that_nobody_was_told_of():
    assert records.outage(A + B, "a", 4.5) == 10.5
    assert failed(A[:2] + B, A + B) == {}


def test_a_long_outage_fails_and_so_does_a_service_that_never_returns():
    assert failed(A + B, A + B, most=10) == {"outage": ["10.5 s; at most 10 s"]}
    assert failed(A, A) == {"outage": ["no other host wrote; at most 20 s"]}


def test_a_lost_record_fails():
    assert failed(A + B, A[:2] + B) == {"no synced record lost": ["1 of 5 lost", "record 3 of a/1"]}


def test_one_late_write_of_the_old_holder_fails_even_if_nobody_was_told_of_it():
    assert failed(A + B, [*A, *B, Record("a/1", 4, 15.5)]) == {
        "one writer at a time": ["1 overlaps", "a/1 and b/1 both wrote for 0.500 s"]
    }


def test_damaged_and_unfinished_lines_are_no_records(tmp_path):
    (tmp_path / "file").write_bytes(b"a/1 1 2.0\n\0\xff\na/1 2 3.0\na/1 3 4")
    assert records.read(tmp_path / "file") == A[:2]


def drill(*arguments):
    command = [sys.executable, "-m", "volstore", "drill", *arguments]
    with subprocess.Popen(command, stdout=subprocess.PIPE, stderr=subprocess.PIPE, text=True) as running:
        try:
            return running, *running.communicate(timeout=400)
        finally:
            running.kill()


def test_options_of_other_drills_are_refused():
    running, _, errors = drill("host-failover", "--local=5")
    assert (running.returncode, "makes its own three hosts" in errors) == (2, True)


@pytest.mark.xdist_group("drills")  # every drill removes what dead ones left on the machine
def test_a_host_that_writes_on_is_turned_off_before_the_next_begins(tmp_path):
    """The outage isn't judged here: the machine may be busy."""
    if why := namespaces.missing():
        pytest.skip(why)
    running, output, errors = drill("host-partition", "--json", f"--report={tmp_path}")
    assert output, errors
    result = json.loads(output)
    assert result == json.loads((tmp_path / "result.json").read_text())
    assert {check["name"] for check in result["checks"] if not check["passed"]} <= {"outage"}
    assert result["outage"] is not None
    assert (result["synced"] > 0, len(result["fenced"]), running.returncode) == (True, 1, int(not result["passed"]))
    assert left_of(running.pid) == []


@pytest.mark.parametrize(
    ("scenario", "since", "answering", "wrong"),
    [
        ("host-failover", 4.5, "h2 h3", ""),
        ("host-failover", 2.5, "h1 h2 h3", "the server of h1 went on answering; the writer on h1 went on writing"),
        ("host-partition", 2.5, "h2 h3", ""),
        ("host-partition", 2.5, "h1 h3", "the server of h2 fell silent; the server of h1 went on answering"),
        ("host-partition", 4.5, "h2 h3", "the writer on h1 stopped at once"),
        ("host-storage", 4.5, "h1 h2 h3", ""),
        ("host-storage", 2.5, "h1 h2 h3", "the writer on h1 went on writing"),
        ("host-storage", 4.5, "h2 h3", "the server of h1 fell silent"),
    ],
)
def test_a_fault_of_a_host_must_have_the_effect_that_its_scenario_describes(scenario, since, answering, wrong):
    synced = [record._replace(writer="h1/1") for record in A]
    check = records.took_effect(SCENARIOS[scenario], "h1", since, synced, answering.split())
    assert (check.passed, check.detail.partition("as planned: ")[2]) == (not wrong, wrong)
