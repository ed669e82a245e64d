"""The ways back from a slip, and the wall between namespaces, with a real server, node agent and directory plugin."""

import re
import sys

import pytest

from tests.hosts.csi.world import needs_root, until
from tests.releases import trees
from tests.releases.site import running

pytestmark = [needs_root, pytest.mark.xdist_group("way back")]

WRITABLE = {"RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]}
SERVICE = """
service() { volstore mount $SOCKET --class binned "$1" "$PWD/data"; sh -c "$2"; volstore unmount $SOCKET "$PWD/data"; }
"""


@pytest.fixture(scope="module")
def site(tmp_path_factory):
    with running(trees.HERE, tmp_path_factory.mktemp("server")) as site:
        site.ask("PUT", "/v1/class/binned", {"PluginID": "dir", "KeepDeleted": "24h"})
        yield site


def script(site, text, **more):
    return site.script(SERVICE + text, SOCKET=site.node.socket, **more)


def deleted_and_used_again(site, volume):
    """Return the deleted disk's row in the bin."""
    script(
        site,
        f"""
        service {volume} 'head -c 3000000 /dev/urandom > data/rows'
        volstore volume delete {volume}
        service {volume} 'test ! -e data/rows'
        """,
    )

    def measured():
        kept = site.ask("GET", f"/v1/volumes/kept?volume_id={volume}")
        return [row for row in kept if (row["UsedBytes"] or 0) >= 3000000]

    (old,) = until(measured, "the disk in the bin is measured", 180)
    return old


def test_the_recipe_of_the_manual_brings_the_deleted_data_back(site):
    manual = (trees.HERE / "docs/setups/volumes.md").read_text()
    recipe = re.search(r"### A deleted volume's name.*?```sh\n(.*?)```", manual, re.DOTALL)[1].replace("db1", "db3")
    old = deleted_and_used_again(site, "db3")
    shown = script(site, f"{recipe}service db3 'test -s data/rows'", OLD_DISK=old["ExternalID"])
    (new,) = site.ask("GET", "/v1/volumes/kept?volume_id=db3")
    assert f"--from-bin={new['ExternalID']}" in shown


def test_the_recipe_of_release_0_5_does_so_too(site):
    recipe = "volstore volume deregister db1\nvolstore volume bin list db1\n"
    recipe += 'volstore volume restore db1 --disk "$OLD_DISK"'
    old = deleted_and_used_again(site, "db1")
    shown = script(site, f"{recipe}\nservice db1 'test -s data/rows'", OLD_DISK=old["ExternalID"])
    assert re.search(rf"{old['ExternalID']} +2\.9 MiB +deleted .* UTC\s+db1 .* deregistered .* never", shown), shown
    script(site, "volstore volume bin empty --kept db1; service db1 'test -s data/rows'", answers="y")
    assert site.ask("GET", "/v1/volumes/kept?volume_id=db1") == []


def test_a_file_from_before_a_revert_names_the_present_disk(site):
    shown = script(
        site,
        """
        volstore volume create db2 --class binned
        volstore volume snapshot create db2 monday
        volstore volume export db2 > db2.hcl
        volstore volume revert db2 monday
        volstore volume apply db2.hcl && exit 1
        volstore volume deregister db2
        volstore volume apply db2.hcl
        """,
    )
    (kept,) = site.ask("GET", "/v1/volumes/kept?volume_id=db2")
    assert f'present data is on "{kept["ExternalID"]}"' in shown
    assert f'the data that it last had is on "{kept["ExternalID"]}"' in shown


def test_a_service_does_not_start_with_half_of_its_volumes(site):
    shown = script(
        site,
        """
        serve() { volstore run $SOCKET --class binned --volume "log:$PWD/log.d" main "$PWD/main.d" -- sh -c "$1"; }
        delete() { timeout 60 sh -c 'until "$@"; do sleep 0.2; done' - "$PYTHON" -m volstore volume delete "$1"; }
        serve 'touch main.d/rows log.d/lines'
        delete log
        serve true && exit 1
        volstore volume restore log
        serve 'test -e log.d/lines'
        delete log; delete main
        serve 'test ! -e main.d/rows -a ! -e log.d/lines'
        """,
        PYTHON=sys.executable,
    )
    assert "volume log of this service lies in the bin" in shown


def test_a_second_namespace_gets_no_copy(site):
    prod, other = site.token_of("prod"), site.token_of("other")

    def put(token, path, body=None):
        return site.server.ask("PUT", f"/v1/volume/csi/{path}", body, token)

    status, created = put(prod, "v/create?namespace=prod", {"Volumes": [{"ID": "v", "Class": "binned"}]})
    assert status == 200, created
    disk = created["Volumes"][0]["ExternalID"]
    alias, schedule = {"PluginID": "dir", "ExternalID": disk} | WRITABLE, {"SnapshotSchedule": "every 1h, kept for 2h"}
    assert site.server.ask("DELETE", "/v1/volume/csi/v/delete?namespace=prod", token=prod)[0] == 200
    assert put(other, "alias?namespace=other", alias)[0] == 403
    site.ask("PUT", "/v1/volume/csi/alias?namespace=other", alias)
    assert put(other, "copy/first-use?namespace=other", {"Class": "binned", "Clone": "alias"})[0] == 403
    assert put(other, "alias/facts?namespace=other", schedule)[0] == 403
    assert put(other, "alias?namespace=other", {"Volumes": [alias | schedule | {"ID": "alias"}]})[0] == 403
    assert put(prod, "v/restore?namespace=prod")[0] == 200
