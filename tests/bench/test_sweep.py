"""The sweep forgets no reading route, and names a cost that outgrows its answer."""

from tests.bench.sweep import Cost, grows, targets


def test_a_new_route_is_asked_without_being_listed():
    paged = {"get": {"parameters": [{"name": "per_page"}]}}
    paths = {"/v1/new": paged, "/v1/volume/csi/{id}/new": {"get": {}}, "/v1/write": {"put": {}}}
    found = targets({"paths": paths})
    assert (found[:2], "/v1/write" in found) == (["/v1/new?per_page=100", "/v1/volume/csi/db/new"], False)


def test_a_cost_may_grow_with_its_answer_and_by_noise():
    def grown(ms, bytes):
        return grows(Cost(200, 2, 100, 0), Cost(200, ms, bytes, 0))

    assert (grown(20, 100), grown(20, 1000), grown(6, 100)) == (True, False, False)
