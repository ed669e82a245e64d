"""What health says of the servers that takeovers have left behind."""

from tests.registry.api.operator.helpers import status
from volstore.registry.health.servers.sites import of_sites
from volstore.registry.health.servers.status import FormerView


def texts(*former):
    return [problem.text for problem in of_sites(status("s1", former=former), [])]


def test_a_host_that_two_takeovers_have_left_behind_is_named_once():
    first_disk = FormerView("s9", "s9:4647", settled=True, answers=False, retired=False, obstacle="")
    second_disk = FormerView("s9", "s9:4647", settled=False, answers=False, retired=False, obstacle="no answer")
    (text,) = texts(first_disk, second_disk)
    assert "s9 hasn't been reached (no answer)" in text


def test_a_retired_server_is_no_problem_once_its_host_is_a_member_again():
    def retired(address):
        return FormerView("s2", address, settled=True, answers=True, retired=True, obstacle="")

    assert texts(retired("s2:4647")) == []
    (text,) = texts(retired("elsewhere:4647"))
    assert "s2 runs, and is retired" in text
