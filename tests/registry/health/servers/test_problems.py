"""A cluster's health in words."""

from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest

from tests.registry.api.operator.helpers import NAMES, PEERS, judged, server, status
from volstore.registry.health.servers.problems import ClusterHealth
from volstore.registry.health.servers.status import PeerView, ServerStatus

ROOM = ". Make room, but delete no file in the server's data directory"


def texts(found):
    return tuple(problem.text for problem in found.problems)


def test_a_whole_cluster_is_well_and_may_lose_one() -> None:
    assert judged(status("s1"), status("s2"), status("s3")) == ClusterHealth(True, 1, ())


def test_a_single_server_is_well_and_may_lose_none() -> None:
    assert judged(status("s1", peers=PEERS[:1])) == ClusterHealth(True, 0, ())


def test_a_member_that_does_not_answer_leaves_no_room() -> None:
    assert texts(judged(status("s1"), status("s2"), "s3")) == (
        "s3 does not answer: no answer",
        "no other voter may be lost: 2 of 3 can be asked, 2 are needed",
    )


def test_without_a_leader_the_missing_majority_is_named() -> None:
    alone = status("s2", role="candidate", leader="")
    found = judged("s1", alone, "s3", asked=1)
    assert texts(found)[0].startswith("no server leads: 1 of 3 voters can be asked, 2 are needed. Start the other")
    assert "run `volstore operator promote` on a remaining server" in texts(found)[0]
    assert (found.healthy, found.tolerance) == (False, 0)


def changed(name: str, **changes: Any) -> list[ServerStatus | str]:
    return [status(one, **changes) if one == name else status(one) for one in NAMES]


def test_a_server_that_was_missed_in_a_change_of_the_authority_is_named() -> None:
    missed, older = status("s3", authorities=("old",), authority="old"), status("s2")
    assert texts(judged(status("s1", authorities=("old", "new"), authority="old"), older, missed)) == ()
    (text,) = texts(judged(status("s1", authorities=("old", "new"), authority="new"), older, missed))
    assert text.startswith("s3 doesn't trust the authority of s1, so their next connection will fail")


def with_peer(**changes: Any) -> list[ServerStatus | str]:
    """As the leader sees its last peer."""
    return changed("s1", peers=(*PEERS[:2], replace(PEERS[2], **changes)))


@pytest.mark.parametrize(
    ("servers", "text"),
    [
        (changed("s2", fault="the disk is full"), "s2 acknowledges nothing: the disk is full"),
        (changed("s2", certificate_days=-1.0), "the certificate of s2 has expired: renew it"),
        (
            changed("s2", certificate_days=5.0, expiring_authority="CN=root"),
            "the authority CN=root, on which the certificate of s2 depends, is valid for 5 more days: renew or replace "
            "that authority",
        ),
        (changed("s2", certificate_days=12.3), "the certificate of s2 is valid for 12 more days: renew it"),
        (changed("s2", log_fault="Broken pipe"), "the log of s2 can't be written to stderr as it comes: Broken pipe"),
        (changed("s2", last_sync_seconds=0.25, slow_syncs=5), "the disk of s2 is slow: its last sync took 250ms"),
        (changed("s3", disk_free_bytes=5 << 20), f"the disk of s3 is nearly full: 5 MiB are free{ROOM}"),
        (changed("s3", disk_bytes=1000 << 30), f"the disk of s3 is nearly full: 81920 of 1024000 MiB are free{ROOM}"),
        (
            changed("s3", disk_free_inodes=99, disk_inodes=1000),
            "the disk of s3 can have few more files: 99 of 1000 inodes are free",
        ),
        (changed("s3", has_reserve=False), "s3 has no room in reserve for its log: make room on its disk"),
        (
            changed("s1", digest="bb"),
            "the state at index 7 differs between the servers: there is one state on s2 and s3, and another on s1; "
            "stop and replace s1",
        ),
        (changed("s3", version="0.2.0"), "the servers run different versions: 0.1.0, 0.2.0"),
        (changed("s3", cluster_id="d"), "the servers say that they belong to different clusters: c, d"),
        (changed("s3", snapshot_fault="no room"), "s3 couldn't write its last snapshot: no room"),
        (changed("s3", commit_index=2009), "s3 has 2000 committed entries still to apply"),
        (changed("s3", advertised="new:1"), "s3 advertises new:1, and the log has s3:4647 for it"),
        (with_peer(obstacle="EIO"), "s3 needs a snapshot, and the leader's last try to send it failed: EIO"),
        (with_peer(server=server("s3", status="failed"), obstacle="expired"), "no connection from s1 to s3: expired"),
        (with_peer(lag=1001), "s3 is 1001 log entries behind"),
        (with_peer(snapshot_progress=0.25), "s3 is being sent a snapshot: 25%"),
        (with_peer(server=server("s3", voter=False), lag=12), "s3 has no vote yet: it lacks 12 entries"),
    ],
)
def test_each_problem_has_its_words(servers: list[ServerStatus | str], text: str) -> None:
    found = judged(*servers)
    assert not found.healthy
    assert any(problem.startswith(text) for problem in texts(found)), texts(found)


def test_one_slow_sync_does_not_keep_an_idle_cluster_unhealthy() -> None:
    assert not judged(*changed("s2", last_sync_seconds=0.25, slow_syncs=5, last_sync_age=14.0)).healthy
    assert judged(*changed("s2", last_sync_seconds=0.25, slow_syncs=5, last_sync_age=16.0)).healthy


def test_states_at_different_indexes_say_nothing_of_each_other() -> None:
    assert judged(*changed("s3", digest="bb", fsm_index=6)).healthy


def test_a_member_that_answers_without_a_connection_to_the_leader_is_named_and_counts_as_away() -> None:
    cut_off = PeerView(server("s3", status="failed"), 3, 6, 20.0)
    found = judged(status("s1", peers=(*PEERS[:2], cut_off)), status("s2"), status("s3", leader=""))
    assert texts(found) == (
        "s3 answers, but has no connection to the leader s1, which looks for it at s3:4647",
        "no other voter may be lost: 2 of 3 can be asked, 2 are needed",
    )
    assert found.tolerance == 0


def test_a_member_that_is_cut_off_at_another_address_gets_the_command_that_moves_it() -> None:
    cut_off = PeerView(server("s3", status="failed"), 3, 6, 20.0)
    found = judged(status("s1", peers=(*PEERS[:2], cut_off)), status("s2"), status("s3", leader="", advertised="new:1"))
    assert texts(found)[0].endswith("run `volstore operator move-peer -- s3 new:1`")


def test_a_member_that_listens_elsewhere_than_it_advertises_is_told_so() -> None:
    leader, second, _ = with_peer(server=server("s3", status="failed"))
    found = judged(leader, second, status("s3", leader="", advertised="s3:4647", listens="new:1"))
    assert texts(found)[0].endswith("it listens at new:1; if it has moved, set its raft_advertise")


def test_one_slow_sync_is_no_problem():
    assert judged(*changed("s2", last_sync_seconds=0.9, slow_syncs=1)).healthy


def test_each_trouble_of_a_server_keeps_its_identity_while_its_figures_change():
    for free in (1 << 20, 2 << 20):
        found = judged(*changed("s2", disk_free_bytes=free, log_fault="full"))
        assert [problem.id for problem in found.problems] == ["server/s2/log", "server/s2/full-disk"]


def test_a_server_that_must_join_anew_is_sent_to_a_section_that_the_manual_has():
    why = "this disk went back in time: remove 's3', empty its data directory, and add it again"
    for servers in (with_peer(refused=why), changed("s3", fault=why)):
        assert texts(judged(*servers))[0].endswith(
            f'{why}. For the commands, see "A lost disk" in docs/setups/recovery.md'
        )
    assert "\n## A lost disk\n" in (Path(__file__).parents[4] / "docs/setups/recovery.md").read_text()
