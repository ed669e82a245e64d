"""Real servers from `volstore setup` in two sites: learners, a switch, a takeover, and the first site's return."""

import os
import shutil
import signal
import ssl

import pytest

from tests.process.sites import restart
from tests.process.two_sites import (
    FIRST,
    RESUME,
    SECOND,
    boot,
    claimed_number,
    kill,
    once,
    refusal,
    register,
    survivors,
    take_over,
    two_sites,
    volumes,
    voters,
)
from tests.waiting import wait_until
from volstore.client import HttpError
from volstore.hosts.node.registry import Identity, Registry
from volstore.hosts.node.work import RegistryUnavailable


def test_from_two_sites_through_a_takeover_and_home_again():
    with two_sites() as site:
        register(once(site, "s4"), "early")
        number = claimed_number(site.client("s5"), "early")
        assert volumes(once(site, "s5")) == {"early"}
        assert site.problems("s4") == []
        assert "the loss of the site dc1 would end the majority" in site.done("status")
        assert [line.split()[-4:-1] for line in site.done("server", "members").splitlines()[3:5]] == [
            ["dc1", "global", "voter"],
            ["dc2", "global", "learner"],
        ]

        kill(site, *SECOND)
        register(site.client(), "lost")
        kill(site, *FIRST)
        boot(site, *SECOND)
        wait_until(lambda: not any(refusal(site, name) for name in SECOND))
        wait_until(lambda: "operator promote" in site.run("operator", "health", on="s4")[1])
        assert "These servers are retired: s1, s2, s3" in take_over(site, "s5")
        assert voters(site, "s4") == set(SECOND)
        register(site.client("s4"), "late")
        assert volumes(site.client("s5")) == {"early", "late"}
        assert "s2 hasn't been reached" in " ".join(site.problems("s4"))
        assert "is the cluster already" in site.done("operator", "promote", "--yes", on="s4")

        boot(site, *FIRST)
        for name in FIRST:
            wait_until(lambda: "is retired" in refusal(site, name))  # noqa: B023
            assert (
                '"role": "leader"'
                not in (site.folder / name / "volstore.log").read_text().rpartition("agent_started")[2]
            )
        site.done(*RESUME, on="s4")
        assert claimed_number(site.client("s4"), "early") > number
        assert volumes(once(site, *FIRST, "s4")) == {"early", "late"}
        assert "setup server --learner" in " ".join(site.problems("s1"))
        only_there = site.done("operator", "diff", "takeover")
        assert "lost" in only_there
        assert "late" not in only_there

        code, said = site.run("operator", "promote", "--yes")
        assert code == 1
        assert "add --override" in said
        for name in FIRST:
            assert "is a learner" in site.done(*site.server(name, "--learner"), on=name)
        assert list((site.folder / "s1").glob("data-retired-*/member"))
        assert "this is a switch" in site.done("operator", "promote", "--yes")
        assert voters(site, "s1") == set(FIRST)
        restart(site, "s4")
        assert voters(site, "s4") == set(FIRST)
        assert volumes(site.client()) == {"early", "late"}
        wait_until(lambda: site.problems("s1") == [])


def test_a_site_that_returns_while_its_successor_is_down_serves_no_client_that_knows_better():
    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s1")
        take_over(site, "s4")
        client = once(site, "s4", "s1")
        register(client, "new")
        kill(site, "s4")
        boot(site, "s1")
        register(site.client("s1"), "old")
        with pytest.raises(HttpError, match="has taken over from this one"):
            register(client, "never")
        assert volumes(site.client("s1")) == {"old"}

        boot(site, "s4")
        wait_until(lambda: "is retired" in refusal(site, "s1"))
        kill(site, "s4", "s1")
        boot(site, "s1")
        wait_until(lambda: "is retired" in refusal(site, "s1"))

        take_over(site, "s1", "--override")
        boot(site, "s4")
        wait_until(lambda: "is retired" in refusal(site, "s4"))
        assert volumes(client) == {"old"}


def test_an_overridden_successor_lists_its_writes_and_comes_back_as_a_learner():
    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s1")
        take_over(site, "s4")
        register(site.client("s4"), "new")
        os.kill(site.pid("s4"), signal.SIGSTOP)
        boot(site, "s1")
        for number in range(20):  # The first site's log grows beyond the successor's.
            register(site.client("s1"), f"old-{number}")
        os.kill(site.pid("s4"), signal.SIGCONT)
        wait_until(lambda: "is retired" in refusal(site, "s1"))

        assert "These servers are retired: s4." in take_over(site, "s1", "--override")
        wait_until(lambda: "is retired" in refusal(site, "s4"))
        assert "default/new" in site.done("operator", "diff", "takeover", on="s4")
        assert "is a learner" in site.done(*site.server("s4", "--learner"), on="s4")
        assert "former server" not in " ".join(site.problems("s1"))


def test_a_site_that_has_missed_two_takeovers_lists_all_its_writes_since_the_first():
    with two_sites(("s1",)) as site:
        kill(site, *SECOND)
        register(site.client(), "lost")
        kill(site, "s1")
        boot(site, *SECOND)
        wait_until(lambda: len(survivors(site, "s4")) == 2)
        take_over(site, "s4")
        for number in range(10):
            register(site.client("s4"), f"late-{number}")
        kill(site, "s5")
        take_over(site, "s4")
        boot(site, "s1")
        wait_until(lambda: "is retired" in refusal(site, "s1"))
        assert "default/lost" in site.done("operator", "diff", "takeover")


def test_a_recovered_cluster_retires_the_original_only_once_it_is_resumed():
    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s4")
        site.done("operator", "recover", "--yes", site.folder / "s4/data", on="s4")
        boot(site, "s4")
        wait_until(lambda: not refusal(site, "s4"))
        wait_until(lambda: "the former server s1 runs again" in str(once(site, "s4").get("/v1/operator/health")), 20)
        with pytest.raises(HttpError, match="recovered from a cluster that runs again"):
            register(once(site, "s4"), "never")
        with pytest.raises(HttpError, match="the original cluster still runs"):
            once(site, "s4").put("/v1/operator/failover", {"Paused": False}, after_restore="true")
        register(once(site, "s1"), "goes-on")

        kill(site, "s1")
        wait_until(lambda: site.run(*RESUME, on="s4")[0] == 0)
        wait_until(lambda: "s1 hasn't been reached" in " ".join(site.problems("s4")))
        boot(site, "s1")
        wait_until(lambda: "is retired" in refusal(site, "s1"))


def test_a_retired_server_whose_token_has_ended_is_told_to_list_its_writes_before_they_are_deleted():
    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s1")
        take_over(site, "s4")
        site.done("node", "replace", "--yes", "s1", on="s4")
        boot(site, "s1")
        wait_until(lambda: "is retired" in refusal(site, "s1"))
        code, said = site.run(*site.server("s1", "--learner"))
        assert code == 1
        assert said.index("operator diff takeover") < said.index("setup remove")
        assert "--join - --learner --datacenter dc1" in said


def test_the_owner_can_say_that_a_former_server_is_gone():
    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s1")
        shutil.rmtree(site.folder / "s1/data")
        take_over(site, "s4")
        assert "volstore server remove" in " ".join(site.problems("s4"))
        site.done("server", "remove", "s1", on="s4")
        site.done(*RESUME, on="s4")
        assert site.problems("s4") == []


def test_health_names_a_setting_in_which_a_learner_differs():
    with two_sites(("s1",), ("s4",)) as site:
        restart(site, "s4", "strict_register = true\n")
        assert site.problems("s1") == [
            "the servers differ in strict_register, which decides how the whole cluster behaves: false on s1; true on "
            "s4"
        ]


def test_a_client_prefers_voters_unless_it_was_given_only_learners():
    def asked(client):
        return client.get("/v1/agent/self")["config"]["NodeName"]

    with two_sites(("s1",), ("s4",)) as site:
        both, local = once(site, "s4", "s1"), site.client("s4")
        assert (asked(both), asked(local)) == ("s4", "s4")
        wait_until(lambda: (asked(local), asked(both)) == ("s4", "s1"))
        assert asked(local) == "s4"


async def test_a_restarted_node_agent_does_not_go_back(tmp_path):
    async def leader(*names):
        urls = tuple(f"https://127.0.0.1:{site.ports[name]}" for name in names)
        tls = ssl.create_default_context(cafile=site.folder / "s1/ca.pem")
        async with Registry(urls, Identity("n1", ""), tls=tls, token_file=None) as registry:
            registry.remember_in(tmp_path / "successor")
            return (await registry.ask("GET", "/v1/status/leader")).json

    with two_sites(("s1",), ("s4",)) as site:
        kill(site, "s1")
        take_over(site, "s4")
        assert await leader("s4") == f"127.0.0.1:{site.ports['s4'] + 1}"
        kill(site, "s4")
        boot(site, "s1")
        register(site.client("s1"), "old")
        with pytest.raises(RegistryUnavailable, match="remove the file `successor`"):
            await leader("s1")
        (tmp_path / "successor").unlink()
        assert await leader("s1") == f"127.0.0.1:{site.ports['s1'] + 1}"
