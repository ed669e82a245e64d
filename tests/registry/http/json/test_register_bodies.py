"""The bodies that clients send for a register, and the limits of their fields."""

import json
import re
from pathlib import Path

import pytest

from tests.bench.bodies import as_go_sends_it
from volstore.registry.api.volumes.body import read_volumes
from volstore.registry.http.errors import ApiError


@pytest.mark.parametrize(
    ("body", "ids"),
    [
        (as_go_sends_it("v"), ["v"]),
        (as_go_sends_it("v").replace(b'"x', b'"arn:aws:ec2:\\u0026:x'), ["v"]),
        (b'{"Volumes":[{"id":"v"}]}', ["v"]),
        ('{"Volumes":[{"ID":"é"}]}'.encode(), ["é"]),
        (b'{"Volumes":[{"ID":"v","Namespace":"team"}],"Namespace":""}', ["v"]),
        (b'{"Volumes":[{"ID":"v","Secrets":{"a":"b"},"MountOptions":{}}]}', ["v"]),
        (b' { "Volumes" : [ {"ID" : "v", "Name":":"} , {"PluginID":"p","ID":"w"} ] }\n', ["v", "w"]),
        (json.dumps({"Volumes": [{"ExternalID": "x" * 1024, "ID": "v" * 1024}]}).encode(), ["v" * 1024]),
        (b'{"Volumes":[{"ID":"v","Topologies":[{"Segments":{"a":"b"}},{"rack":"R1"},{}]}]}', ["v"]),
    ],
)
def test_a_body_that_clients_send_is_read(body, ids):
    assert [volume.id for volume in read_volumes(body)] == ids


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"", "the body is empty"),
        (b"[]", "expected an object"),
        (b"{}", "missing volume definition"),
        (b'{"Volumes":[]}', "Volumes is empty"),
        (b'{"Volumes":[null]}', "missing volume definition"),
        (b'{"Volumes":[{"ID" :"a","ID":":"}]}', "twice"),
        (b'{"Volumes":[{"ID" :"\\u003a","ID":"a"}]}', "twice"),
        (b'{"Volumes":[{"ID":"a","Name":null,"Name":null}]}', "twice"),
        (b'{"Volumes":[{"ID":"a","Secrets":{"k":"v","k":"w"}}]}', "twice"),
        (b'{"Volumes":[{"ID":"a","Schedulable":null,"Schedulable":null}]}', "twice"),
        (b'{"Volumes":[{"ID":"a"}],"Volumes":[{"ID":"b"}]}', "twice"),
        (b'{"Volumes":[{"ID":"a","namespace":"a","Namespace":"b"}]}', "twice"),
        (b'{"Volumes":[{"ID":"v","Name":"v\\n"}]}', "control character"),
        (b'{"Volumes":[{"ID":"v","Name":"v\x7f"}]}', "control character"),
        (b'{"Volumes":[{"ID":"v\x01"}]}', "not JSON"),
        (b'{"Volumes":[{"ID":"v","PluginID":"' + b"x" * 257 + b'"}]}', "257 bytes are too long"),
        (b'{"Volumes":[{"ID":"v","Capacity":9223372036854775808}]}', "out of range"),
        (b'{"Volumes":[{"ID":"v","Capacity":1.0}]}', "expected a whole number"),
        (b'{"Volumes":[{"ID":"v","Capacity":true}]}', "expected a number"),
        (b'{"Volumes":[{"ID":"v","Topologies":[{"X":' + b"[" * 40 + b"]" * 40 + b"}]}]}", "32 levels"),
        (b'{"Volumes":[{"ID":"v"}]} x', "after the JSON document"),
        (b'{"Volumes":[{"ID":"v"}', "ends early"),
        pytest.param(b"[" * 200_000, "32 levels", id="brackets"),
    ],
)
def test_any_other_body_is_refused_with_its_reason(body, reason):
    with pytest.raises(ApiError, match=reason):
        read_volumes(body)


def test_both_benches_send_the_same_body() -> None:
    script = (Path(__file__).parents[3] / "bench" / "register.lua").read_text()
    texts = "".join(re.findall(r"'([^']*)'", script[script.index("local before_id") : script.index("local thread")]))
    sent = texts
    for key in ("ID", "Name", "ExternalID"):
        sent = sent.replace(f'"{key}":"', f'"{key}":"v', 1)
    assert sent.replace("\\n", "\n").encode() == as_go_sends_it("v", "v")
