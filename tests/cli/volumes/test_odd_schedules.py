"""A kept volume has its schedule as a text with rounded times, which may lie just beyond the limits of a schedule."""

import pytest

from tests.registry.http.conftest import quiet_log

__all__ = ["quiet_log"]
GO_FOREVER = "2562047h47m16.854775807s"


@pytest.mark.parametrize(("every", "keep"), [("8760h", GO_FOREVER), ("1.0000004s", "1001s")])
async def test_a_volume_with_a_schedule_at_the_limits_comes_back(run, cluster, every, keep):
    await run("create db --class fast")
    assert (await cluster.admin("PUT", "/v1/volume/csi/db/schedule", {"Every": every, "Keep": keep}))[0] == 200
    schedules = cluster.api.registry.state.schedules
    before = schedules.of("default", "db").schedule
    for verb in ("deregister", "delete"):
        await run(f"{verb} db")
        await run("restore db")
        after = schedules.of("default", "db").schedule
        assert (after.every, after.keep) == pytest.approx((before.every, before.keep))


async def test_a_time_that_is_too_long_is_called_so(run):
    await run("create db --class fast")
    assert "Keep: the duration is longer than 100 years" in await run(
        "snapshot schedule db --every 365d --keep 99999d", code=1
    )
