"""A takeover on real servers at bad moments: the first site returns during it or a week later, or a survivor crashes
in it."""

import os
import re
import signal
import threading
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, suppress
from itertools import chain, count
from unittest import mock

import pytest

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
from volstore.client import ClientError, HttpError
from volstore.drill.faults import injector

WEEK = 7 * 86_400


def send(site, number, *names):
    for name in names:
        os.kill(site.pid(name), number)


def is_retired(site, *names):
    return all("is retired" in refusal(site, name) for name in names)


@contextmanager
def writers(site, *names):
    """Register through each of these servers. Yields the acknowledged IDs by server."""
    written, ends = {name: [] for name in names}, threading.Event()

    def write(name):
        for number in count():
            with suppress(ClientError):  # A new client knows no successor, so only the servers can refuse it.
                register(once(site, name), f"{name}-{number}")
                written[name].append(f"{name}-{number}")
            if ends.wait(0.05):
                return

    with ThreadPoolExecutor(len(names)) as pool:
        running = [pool.submit(write, name) for name in names]
        try:
            yield written
        finally:
            ends.set()
    for one in running:
        one.result()


def test_a_takeover_is_refused_if_the_first_site_has_returned_since_the_question():
    with two_sites() as site:
        kill(site, *FIRST)

        def answers_late(*_, **__):
            boot(site, *FIRST)
            wait_until(lambda: not refusal(site, "s1"))
            register(site.client("s1"), "meanwhile")

        wait_until(lambda: len(survivors(site, "s4")) == 2)
        with mock.patch("volstore.cli.operator.promote.confirm", answers_late):
            code, said = site.run("operator", "promote", on="s4")
        assert (code, "leader" in said.rpartition("Error")[2]) == (1, True), said
        assert volumes(site.client("s4")) == {"meanwhile"}
        assert voters(site, "s4") == set(FIRST)


def until_the_takeover_begins(site):
    wait_until(lambda: any("taking_over" in (site.folder / name / "volstore.log").read_text() for name in SECOND))


def test_a_site_that_wakes_in_a_takeover_retires_and_lists_each_write_that_the_successor_lacks():
    with two_sites() as site, ThreadPoolExecutor(1) as pool:
        with writers(site, "s1", "s2", "s4") as written:
            wait_until(lambda: all(written.values()))
            send(site, signal.SIGSTOP, *FIRST)
            wait_until(lambda: len(survivors(site, "s4")) == 2)
            promoted = pool.submit(take_over, site, "s4")
            until_the_takeover_begins(site)
            # The survivors pause, so that the first site elects a leader and writes before it hears the news.
            send(site, signal.SIGSTOP, *SECOND)
            send(site, signal.SIGCONT, *FIRST)
            register(site.client("s1"), "meanwhile")
            send(site, signal.SIGCONT, *SECOND)
            promoted.result()
            wait_until(lambda: is_retired(site, *FIRST))
            register(site.client("s4"), "after")
            # If s5 has followed the first site's new leader, it has entries that the successor must not get.
            wait_until(lambda: "s5" in voters(site, "s4") or is_retired(site, "s5"))
        lost = {"meanwhile", *chain(*written.values())} - volumes(site.client("s4"))
        listed = " ".join(site.done("operator", "diff", "takeover", on=name) for name in FIRST)
        assert "meanwhile" in lost
        assert lost <= set(re.findall(r"default/([\w-]+)", listed))
        for name in FIRST:
            with pytest.raises(HttpError, match="is retired"):
                register(once(site, name), "never")


@pytest.mark.parametrize("victims", [("s4",), ("s5",), SECOND], ids="+".join)
def test_a_repeated_takeover_keeps_the_survivors_that_have_crashed_in_it(victims):
    with two_sites() as site, ThreadPoolExecutor(1) as pool:
        register(site.client("s4"), "early")
        assert volumes(site.client("s5")) == {"early"}
        kill(site, *FIRST)
        wait_until(lambda: len(survivors(site, "s4")) == 2)
        promoted = pool.submit(site.run, "operator", "promote", "--yes", on="s4")
        until_the_takeover_begins(site)
        kill(site, *victims)
        promoted.result()
        boot(site, *victims)
        wait_until(lambda: not any(refusal(site, name) for name in SECOND))
        wait_until(lambda: site.run("operator", "promote", "--yes", on="s4")[0] == 0)
        assert voters(site, "s4") == voters(site, "s5") == set(SECOND)
        register(site.client("s5"), "late")
        boot(site, *FIRST)
        wait_until(lambda: is_retired(site, *FIRST))
        assert volumes(site.client("s4")) == {"early", "late"}


@pytest.mark.skipif(injector.faketime_library() is None, reason="there is no libfaketime")
def test_a_site_that_returns_a_week_later_acknowledges_nothing_and_goes_home():
    with two_sites(VOLSTORE_SNAPSHOT_THRESHOLD="64", VOLSTORE_SNAPSHOT_TRAILING_ENTRIES="16") as site:
        register(site.client(), "early")
        number = claimed_number(site.client("s4"), "early")
        kill(site, *FIRST)
        wait_until(lambda: len(survivors(site, "s4")) == 2)
        take_over(site, "s4")
        site.done(*RESUME, on="s4")
        site.done(*site.server("s6", "--join", site.token("server", on="s4"), "--datacenter", "dc2"), on="s6")
        client = site.client("s4")
        for index in range(200):
            register(client, f"late-{index}")

        kill(site, *SECOND, "s6")
        (clock := site.folder / "clock").write_text(f"{WEEK:+d}\n")
        with mock.patch.dict(os.environ, {**site.variables, **injector.faketime_environment(clock)}):
            boot(site, *SECOND, "s6")
            assert claimed_number(site.client("s6"), "early") > number
            assert "s1 hasn't been reached" in " ".join(site.problems("s4"))
            with writers(site, *FIRST) as written:
                boot(site, *FIRST)
                wait_until(lambda: is_retired(site, *FIRST))
            assert not any(written.values())
            for name in FIRST:
                assert "is a learner" in site.done(*site.server(name, "--learner"), on=name)
        assert "this is a switch" in site.done("operator", "promote", "--yes")
        assert voters(site, "s1") == set(FIRST)
        assert len(volumes(site.client("s2"))) == 201
