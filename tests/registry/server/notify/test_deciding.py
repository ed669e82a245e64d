"""What three servers send, on a clock that the test moves."""

import random

import pytest

from volstore.registry.core.notify.rows import WEBHOOK, Told
from volstore.registry.server.notify.deciding import Look, News, Timers, Trouble, decide
from volstore.registry.server.notify.messages import message_of

FULL = {"volume-full/db": Trouble("db is full")}
NEW, ENDED = "db is full (1 new problem)", "ended: db is full (1 problem ended)"


class Servers:
    def __init__(self):
        self.now, self.told = 0, Told(WEBHOOK, 0)
        self.timers = dict.fromkeys("abc", Timers())
        self.mute, self.failovers, self.sent, self.events = "", [], [], {}

    def spend(self, minutes, problems=None):
        """Return the titles of the messages. All servers look at the same moment, which is the worst for duplicates."""
        before = len(self.sent)
        for _ in range(round(minutes * 6)):
            self.now += 10
            told = self.told
            for rank, name in enumerate(sorted(self.timers)):
                look = Look(self.now, 10, self.now, problems or {}, self.failovers, rank, events=self.events)
                self.timers[name], news = decide(self.timers[name], told, look)
                if news and name not in self.mute:
                    self.told = news.told
                    self.sent.append(news)
        return [message_of(news, "a").title.removeprefix("volstore: ") for news in self.sent[before:]]


def test_a_problem_is_told_once_then_daily_and_at_its_end():
    servers = Servers()
    assert servers.spend(5, FULL) == []
    assert servers.spend(1, FULL) == [NEW]
    assert servers.spend(24 * 60 - 1, FULL) == []
    assert servers.spend(60, FULL) == ["still: db is full (1 problem still there)"]
    assert servers.spend(4) == [ENDED]
    assert servers.spend(25 * 60) == []


def test_an_event_is_told_once_without_a_reminder_or_an_end():
    servers = Servers()
    servers.events = {"host-crashed/a/1": Trouble("a crashed")}
    assert servers.spend(1) == ["a crashed (1 new problem)"]
    servers.timers = dict.fromkeys("abc", Timers())
    assert servers.spend(25 * 60) == []
    assert servers.spend(6, FULL) + servers.spend(4) == [NEW, ENDED]
    servers.events = {}
    assert servers.spend(10) == []
    servers.events = {"host-crashed/a/2": Trouble("a crashed again")}
    assert servers.spend(10) == ["a crashed again (1 new problem)"]
    assert list(servers.told.problems) == ["host-crashed/a/2"]


def test_a_problem_whose_text_changes_is_the_same_problem():
    servers = Servers()
    for percent in range(80, 100):
        servers.spend(1, {"full": Trouble(f"{percent}%")})
    assert [news.begun for news in servers.sent] == [[Trouble("85%")]]


def test_planned_moves_and_rolling_restarts_send_nothing():
    servers = Servers()
    for _ in range(60):
        assert servers.spend(1 / 6, {"service-down": Trouble("moving")}) + servers.spend(0.5) == []
    for name in "abc":
        del servers.timers[name]
        assert servers.spend(4.5, {f"silent/{name}": Trouble("rebooting")}) == []
        servers.timers[name] = Timers()
    assert servers.spend(30) == []


def test_a_flapping_problem_is_told_once():
    servers = Servers()
    assert [title for _ in range(30) for title in servers.spend(2, FULL) + servers.spend(2)] == [NEW]


@pytest.mark.parametrize("minutes", [1, 5.5, 6, 20])
def test_the_loss_of_the_sender_neither_repeats_nor_loses_a_message(minutes):
    servers = Servers()
    titles = servers.spend(minutes, FULL)
    del servers.timers["a"]
    assert titles + servers.spend(max(0, 7 - minutes), FULL) == [NEW]
    servers.timers = dict.fromkeys("abc", Timers())
    assert servers.spend(30, FULL) + servers.spend(30) == [ENDED]


def test_the_last_server_sends_if_the_others_cannot():
    servers = Servers()
    servers.mute = "ab"
    assert servers.spend(7.5, FULL) == [NEW]


def test_what_came_and_went_while_the_receiver_was_away_is_told_later():
    servers = Servers()
    servers.mute, servers.failovers = "abc", [(1, "db failed over")]
    servers.spend(10, FULL)
    servers.spend(60)
    servers.mute = "bc"
    assert servers.spend(60) == ["db failed over (1 failover, 1 new problem)", ENDED]


def test_a_failover_is_told_within_a_minute_and_once():
    servers = Servers()
    servers.failovers = [(1, "db failed over")]
    assert servers.spend(1) == ["db failed over (1 failover)"]
    servers.timers = dict.fromkeys("abc", Timers())
    assert servers.spend(30) == []


@pytest.mark.parametrize("seed", range(5))
def test_the_owner_knows_each_lasting_problem_after_ten_minutes(seed):
    chance, servers = random.Random(seed), Servers()
    for _ in range(30):
        lasting = {name: Trouble(name) for name in chance.sample("uvwxyz", chance.randrange(4))}
        for minute in range(10):
            if minute == chance.randrange(10):
                servers.timers["a"] = Timers()
            servers.spend(1, lasting | {str(chance.randrange(3)): Trouble("noise")})
        assert set(servers.told.problems) & set("uvwxyz") == set(lasting)


def test_hundreds_of_problems_make_one_short_message_that_hides_no_other_kind():
    problems = {f"{n}": Trouble(f"v{n} has one copy", "one-copy", "Start it.", "host b is down") for n in range(700)}
    servers = Servers()
    assert servers.spend(20, problems | FULL) == ["host b is down (701 new problems)"]
    assert message_of(servers.sent[0], "a").text.splitlines()[:9] == [
        *("New:", "- host b is down", "  - v0 has one copy. Start it."),
        *(f"  - v{n} has one copy" for n in range(1, 5)),
        *("- db is full", "- and 695 more"),
    ]


def test_names_stay_text_and_the_longest_message_fits_ntfy():
    name = "x\nEnded:\x1b[0m\\n" + "語" * 500
    many = [Trouble(name, str(n), name, name) for n in range(50)]
    title, text = message_of(News(many, many, many, many, Told(WEBHOOK, 0)), "s" * 64)
    assert title.isascii()
    assert len(text.encode()) < 4096
    assert text.count("\nEnded:") == 1
    assert text.count("  - x Ended:\\x1b[0m\\\u200bn語") == 4
    assert title.startswith("volstore: x?Ended?0m?n? (50 failovers, ")


@pytest.mark.parametrize(
    ("text", "statement"),
    [
        ("node a is down and keeps volume db: start it again, or: volstore node fence -- a", None),
        ("volume db.1 has lost its data: put it back. Or give it up with `volstore volume delete -- db.1`", None),
        ("the copies of volume db differ in at least 4 KiB. To keep the data of a, run `volstore …`", "4 KiB"),
        ("volume db failed over from host a to host b, because host a went down (2027-01-01 10:00 UTC)", "host b"),
    ],
)
def test_a_title_says_what_is_wrong_and_an_ended_problem_has_no_cure(text, statement):
    statement = "".join(text.partition(statement)[:2]) if statement else text.partition(":")[0]
    servers = Servers()
    assert servers.spend(6, {"kind/db": Trouble(text, cure="Run this.")}) == [f"{statement} (1 new problem)"]
    assert servers.spend(4) == [f"ended: {statement} (1 problem ended)"]
    assert message_of(servers.sent[-1], "a").text.splitlines()[:3] == ["Ended:", f"- {statement}", ""]


def test_a_long_error_leaves_the_cure_whole():
    cure = "Run `volstore volume backup create -- db12`."
    news = News([], [Trouble("restic says " * 50, cure=cure)], [], [], Told(WEBHOOK, 0))
    assert message_of(news, "a").text.splitlines()[1].endswith(f"…. {cure}")


def test_the_end_of_many_problems_hides_the_end_of_no_other_kind():
    servers = Servers()
    servers.spend(6, {f"one-copy/v{n}": Trouble(f"v{n} has one copy") for n in range(9)} | FULL)
    servers.spend(4)
    assert "- db is full\n- and 4 more" in message_of(servers.sent[-1], "a").text
