"""Helpers that the tests of the routes of standbys share."""

from tests.registry.api.attachments.helpers import OTHER_SECRET, put
from tests.registry.http.guarded import MANAGEMENT, NODE_SECRET

SECRETS = {"n1": NODE_SECRET, "n2": OTHER_SECRET}
JOINING = {"VolumeID": "of-default", "BootID": "boot", "RunID": "run"}
READS = 'namespace "default" { policy = "read" }'


async def prepare(api, id):
    rules = 'plugin { policy = "write" } namespace "default" { capabilities = ["csi-mount-volume"] }'
    assert (await put(api, f"/v1/acl/policy/node-{id}", {"Name": f"node-{id}", "Rules": rules}, MANAGEMENT))[0] == 200
    assert (await put(api, f"/v1/node/{id}/attachments", {"BootID": "boot", "WorkIndex": 1}, SECRETS[id]))[0] == 200


async def join(api, *ids):
    for id in ids:
        await prepare(api, id)
        assert (await put(api, f"/v1/node/{id}/standby", JOINING, SECRETS[id]))[0] == 200
