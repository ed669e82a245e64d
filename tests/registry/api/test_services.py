"""The list of services: their states, and who may see them."""

from tests.registry.api.attachments.helpers import fleet, put
from tests.registry.api.helpers import READS, join
from tests.registry.http.guarded import MANAGEMENT, client, with_token

__all__ = ["fleet"]


async def listed(api, query="", secret=MANAGEMENT):
    status, _, rows = await api.get(f"/v1/volumes/services{query}", **with_token(secret))
    assert status == 200, rows
    return rows


async def test_a_service_shows_its_queue_and_is_down_with_its_holder(fleet):
    assert await listed(fleet) == []
    await join(fleet, "n1", "n2")
    (service,) = await listed(fleet)
    assert (service["VolumeID"], service["State"], service["Problems"]) == ("of-default", "running", [])
    assert [(row["NodeID"], row["State"]) for row in service["Standbys"]] == [("n1", "holding"), ("n2", "waiting")]
    assert (await put(fleet, "/v1/node/n1/status", {"Status": "down"}, MANAGEMENT))[0] == 200
    assert await listed(fleet, '?filter=State=="running"') == []
    (service,) = await listed(fleet, "?namespace=*&next_token=default.of-default")
    assert (service["State"], [problem["Kind"] for problem in service["Problems"]]) == ("down", ["service-down"])


async def test_a_service_is_seen_only_by_those_who_may_read_its_volume(fleet):
    await join(fleet, "n1")
    assert len(await listed(fleet, "?namespace=*", client(fleet, 1, READS))) == 1
    elsewhere = 'namespace "*" { policy = "read" } namespace "default" { policy = "deny" }'
    assert (await put(fleet, "/v1/namespace/other", {}, MANAGEMENT))[0] == 200
    stranger = client(fleet, 2, elsewhere)
    assert await listed(fleet, "?namespace=*", stranger) == []
    assert (await fleet.get("/v1/volumes/services", **with_token(stranger)))[0] == 403


async def test_figures_and_incidents_cover_only_what_the_token_may_read(fleet):
    await join(fleet, "n1", "n2")
    await put(fleet, "/v1/node/n1/status", {"Status": "down"}, MANAGEMENT)
    await put(fleet, "/v1/namespace/other", {}, MANAGEMENT)
    stranger = client(fleet, 2, 'namespace "*" { policy = "read" } namespace "default" { policy = "deny" }')
    for secret, seen in ((MANAGEMENT, 1), (stranger, 0)):
        counts, incidents, found = [
            (await fleet.get(f"/v1/volumes/{path}namespace=*", **with_token(secret)))[2]
            for path in ("safety?", "incidents?", "find?safety=no-backup&")
        ]
        assert (counts["Services"], counts["Running"], counts["Volumes"]) == (seen, 0, found["Total"])
        assert [row["Incident"] for row in incidents if row["Namespace"] == "default"] == ["host-down"] * seen
    for path in ("safety", "incidents"):
        assert (await fleet.get(f"/v1/volumes/{path}", **with_token(stranger)))[0] == 403
    status, _, text = await fleet.get("/v1/volumes/find?safety=high", **with_token(MANAGEMENT))
    assert status == 400
    assert "expected two-copies" in text
