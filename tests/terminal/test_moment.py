"""How `--as-of`, `--since` and `operator diff` read a moment."""

import time
from datetime import datetime, timedelta

import pytest

from volstore.terminal import arguments
from volstore.terminal.arguments import read_moment
from volstore.terminal.output import Failed


@pytest.mark.parametrize("text", ["7", "22", "1405", "123456", "2026-01-31T14:05:00Z"])
def test_an_index_and_a_whole_time_are_the_servers_to_read(text: str) -> None:
    assert read_moment(text) == text


@pytest.mark.parametrize("text", ["14:05Z", "14:05+05:00", "noon", "ago", "25:00", "01/02/2026", "2026-02-30"])
def test_other_text_is_refused_with_the_forms_that_work(text: str) -> None:
    with pytest.raises(Failed, match=r"is not a moment; write an age \(2h, 1d, '10m ago'\), a time \(14:05\), a date"):
        read_moment(text)


@pytest.mark.parametrize(
    ("text", "ago"),
    [
        ("2h", timedelta(hours=2)),
        ("1h30m", timedelta(minutes=90)),
        ("10m ago", timedelta(minutes=10)),
        ("1d", timedelta(days=1)),
    ],
)
def test_an_age_counts_back_from_now(text: str, ago: timedelta) -> None:
    before = datetime.now().astimezone()
    assert before - ago <= datetime.fromisoformat(read_moment(text)) <= datetime.now().astimezone() - ago


@pytest.mark.parametrize("ago", [timedelta(minutes=2), timedelta(hours=23)])
def test_a_time_of_the_day_is_the_last_one(ago: timedelta) -> None:
    then = (datetime.now().astimezone() - ago).replace(second=0, microsecond=0)
    for text in (f"{then:%H:%M}", f"{then:%Y-%m-%d %H:%M:%S}"):  # the second as `volume history` shows it
        assert datetime.fromisoformat(read_moment(text)) == then


@pytest.mark.parametrize(
    ("now", "text", "then"),
    [
        ("2027-10-31T09:00", "14:05", "2027-10-30T14:05:00+02:00"),
        ("2027-03-28T09:00", "14:05", "2027-03-27T14:05:00+01:00"),
        ("2027-03-28T09:00", "4:35", "2027-03-28T04:35:00+02:00"),
        ("2027-03-28T09:00", "2027-01-31 4:35", "2027-01-31T04:35:00+01:00"),
        ("2027-03-28T09:00", "2027-03-28", "2027-03-28T00:00:00+01:00"),
        ("2027-03-28T09:00", "01:30", "2027-03-28T01:30:00+01:00"),
        ("2027-03-28T09:00", "02:30", "2027-03-27T02:30:00+01:00"),  # that night had none
        ("2027-10-31T09:00", "02:30", "2027-10-31T02:30:00+01:00"),  # that night had two
        ("2027-10-31T02:45", "02:30", "2027-10-31T02:30:00+02:00"),
    ],
)
def test_a_time_of_the_day_has_the_offset_of_its_moment(now: str, text: str, then: str) -> None:
    class Stopped(datetime):
        @classmethod
        def now(cls, tz=None):
            return datetime.fromisoformat(now)

    try:
        with pytest.MonkeyPatch.context() as patch:
            patch.setenv("TZ", "CET-1CEST,M3.5.0,M10.5.0/3")
            time.tzset()
            patch.setattr(arguments, "datetime", Stopped)
            assert read_moment(text) == then
    finally:
        time.tzset()
