"""What health says of a host that has crashed, or whose file system has recorded errors."""

import time

import pytest

from tests.problems import seen
from volstore.protocol.crashes import CRASHED_AT, DAMAGED, TROUBLE
from volstore.protocol.replicas import RESETS
from volstore.registry.api.health.report import health_view
from volstore.registry.health.nodes import crashes

STALL, DAY = "disk vda had stopped ending writes", 86_400


async def health_after(api, **attributes):
    status, _, answer = await api.do(
        "PUT", "/v1/node/n1", json={"Name": "a", "Status": "ready", "Attributes": attributes}
    )
    assert status == 200, answer
    return health_view(seen(api.registry.state, now=time.time_ns()))


async def notices_after(api, date, **attributes):
    health = await health_after(api, **{CRASHED_AT: str(date)}, **attributes)
    assert health.healthy
    return [notice.text.partition(". It was back at ")[0] for notice in health.notices]


async def test_a_crash_keeps_the_reason_that_the_host_gave_before_it_and_no_later_crash_gets_it(api):
    now, plain = int(time.time()), "host a ended without a shutdown"
    assert (await health_after(api, **{TROUBLE: STALL})).notices == []
    for attributes in ({}, {TROUBLE: "another stall, which ends"}, {}):
        assert await notices_after(api, now, **attributes) == [f"{plain}. Just before that, {STALL}"]
    assert await notices_after(api, now + 1) == [plain]
    (guess,) = await notices_after(api, now + 2, **{RESETS: "true"})
    assert guess.endswith("or have reset itself because its disk failed")


@pytest.mark.parametrize(("days", "notices"), [(crashes.DAYS - 0.1, 1), (crashes.DAYS + 0.1, 0), (-0.1, 1), (-400, 0)])
async def test_the_notice_ends_after_some_days(api, days, notices):
    assert len(await notices_after(api, int(time.time() - days * DAY))) == notices


@pytest.mark.parametrize("date", ["", "soon", "-1", "9" * 400])
async def test_a_date_that_is_none_says_nothing(api, date):
    assert await notices_after(api, date) == []


async def test_recorded_errors_are_a_problem_with_a_cure(api):
    (problem,) = (await health_after(api, **{DAMAGED: "/dev/sda2"})).problems
    assert problem.startswith("the file system on /dev/sda2 of node a has recorded errors")
    assert "reboot a" in problem
    assert (await health_after(api)).healthy
    (notice,) = (await health_after(api, **{DAMAGED: "/dev/sda2", CRASHED_AT: str(int(time.time()))})).notices
    assert "An error of its file system may have ended it" in notice.text
