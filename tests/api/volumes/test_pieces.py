"""A batch that is written in several pieces is checked as a whole first."""

import json
from io import BytesIO

import pytest

from tests.http.conftest import volume


@pytest.mark.parametrize(
    ("last", "text"), [(volume("v0"), "given twice"), (volume("last") | {"PluginID": "none"}, "no CSI plugin")]
)
async def test_a_flaw_in_the_last_piece_keeps_all_pieces_out(api, last, text):
    await api.report_node()
    body = json.dumps({"Volumes": [*(volume(f"v{n}") for n in range(1001)), last]})
    status, _, answer = await api.do("PUT", "/v1/volumes", data=BytesIO(body.encode()))
    assert text in answer
    assert (status, api.registry.state.volume_count()) == (400, 0)
