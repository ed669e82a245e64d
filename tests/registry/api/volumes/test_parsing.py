"""Volume files are parsed for callers that may register, with the errors of the command line, and nothing is
registered."""

import pytest

from tests.registry.http.conftest import Api
from volstore.registry.api.volumes.parsing import LONGEST
from volstore.registry.core.volumes.queries import VolumeQuery

PARSE = "/v1/volumes/parse"


async def test_a_file_becomes_volumes_as_a_register_takes_them(api: Api) -> None:
    source = 'id = "db"\nname = "orders"\ntype = "csi"\nplugin_id = "plugin-id1"\nsecrets { token = "hush" }'
    status, _, answer = await api.do("POST", PARSE, json={"Source": source})
    assert status == 200, answer
    (volume,) = answer["Volumes"]
    assert (volume["ID"], volume["PluginID"], volume["Secrets"]) == ("db", "plugin-id1", {"token": "hush"})
    assert not list(api.registry.state.volumes(VolumeQuery()))


@pytest.mark.parametrize(
    ("source", "status", "said"),
    [
        ('id = "x\n', 400, "file:1:6: a quoted string is not closed"),
        ("", 400, "validation: "),
        ("[" * 5000, 400, "validation: "),
        ("x" * (LONGEST + 1), 400, str(LONGEST)),
    ],
)
async def test_input_that_is_no_volume_file_is_refused_with_its_place(
    api: Api, source: str, status: int, said: str
) -> None:
    answered, _, text = await api.do("PUT", PARSE, json={"Source": source})
    assert (answered, said in text) == (status, True), text
