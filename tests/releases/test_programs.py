"""Shell scripts that users wrote for the last release. Each runs on that release and on this tree, with a real server,
node agent and directory plugin, and on a terminal, as if its author had started it by hand."""

import json
from contextlib import ExitStack
from functools import cache

import pytest

from tests.hosts.csi.world import needs_root
from tests.process.builds import PREVIOUS_RELEASE, release
from tests.releases import trees
from tests.releases.site import QUOTA, running

pytestmark = [
    needs_root,
    pytest.mark.xdist_group("programs"),
    pytest.mark.parametrize("commit", [PREVIOUS_RELEASE, "here"]),
]

WRITABLE = {"RequestedCapabilities": [{"AccessMode": "single-node-writer", "AttachmentMode": "file-system"}]}


@pytest.fixture(scope="module")
def sites(tmp_path_factory):
    """Starts one site for each tree that a test asks for."""
    with ExitStack() as stack:
        yield cache(
            lambda commit: stack.enter_context(
                running(trees.HERE if commit == "here" else release(commit), tmp_path_factory.mktemp("server"))
            )
        )


def test_a_loop_of_registers_and_deregisters(sites, commit):
    site = sites(commit)
    token = site.token_of("ci")
    for job in range(2 * QUOTA // 4000):
        path, disk = f"/v1/volume/csi/job-{job}?namespace=ci", site.node.folder / f"volumes/job-{job}"
        disk.mkdir()
        volume = {"ID": disk.name, "PluginID": "dir", "ExternalID": disk.name, "Secrets": {"key": "x" * 4000}}
        status, answer = site.server.ask("PUT", path, volume | WRITABLE, token)
        assert status == 200, (job, answer)
        assert site.server.ask("DELETE", path, token=token)[0] == 200
        disk.rmdir()


def test_a_namespace_is_made_again(sites, commit):
    site = sites(commit)
    site.script(
        """
        echo 'class "plain" { plugin_id = "dir" }' | volstore class apply -
        for round in 1 2; do
          volstore namespace apply branch
          VOLSTORE_TOKEN=$BRANCH volstore volume create --namespace branch v --class plain
          volstore mount $SOCKET --namespace branch --class plain w $PWD/w
          test ! -e w/written
          touch w/written
          volstore unmount $SOCKET $PWD/w
          for id in v w; do VOLSTORE_TOKEN=$BRANCH volstore volume deregister --namespace branch $id; done
          volstore operator api '/v1/allocations?namespace=branch' > allocations
          for id in $(grep -o '"ID": *"[-0-9a-f]*"' allocations | cut -d'"' -f4); do
            volstore operator api -X DELETE /v1/allocation/$id
          done
          volstore namespace delete branch
        done
        """,
        BRANCH=site.token_of("branch"),
        SOCKET=site.node.socket,
    )


def test_the_class_of_the_readme_is_torn_down(sites, commit):
    sites(commit).script(
        """
        volstore namespace apply demo
        volstore class init - | volstore class apply -
        volstore volume create --namespace demo web --class fast --size 1GiB
        volstore volume delete --namespace demo web
        volstore class delete fast
        volstore namespace delete demo
        """
    )


def test_a_class_with_a_time_out_serves_every_namespace(sites, commit):
    sites(commit).script(
        """
        echo 'class "patient" {
          plugin_id = "dir"
          mount_options { mount_flags = ["x-systemd.device-timeout=30"] }
        }' | volstore class apply -
        """
    )
    assert sites(commit).ask("GET", "/v1/class/patient")["Namespaces"] == ["*"]


def test_a_node_is_fenced_without_a_terminal(sites, commit):
    site, id = sites(commit), "00000002-1111-2222-3333-000000000002"
    site.ask("PUT", f"/v1/node/{id}", {"Name": "gone", "Status": "down", "ManagesVolumes": True, "SecretID": id[::-1]})
    site.script(f"volstore node fence --yes {id} < /dev/null")


def test_emptying_the_bin_destroys_no_kept_disk(sites, commit):
    site = sites(commit)
    site.script(
        """
        volstore namespace apply night
        export VOLSTORE_NAMESPACE=night
        echo 'class "binned" { plugin_id = "dir"  keep_deleted = "1h" }' | volstore class apply -
        for id in kept a b; do volstore volume create $id --class binned; done
        volstore volume deregister kept
        volstore volume delete --yes a
        for id in $(volstore volume bin list | awk 'NR > 1 { print $1 }'); do
            volstore volume bin empty --yes $id || [ $id = kept ]
        done
        volstore volume delete --yes b
        volstore volume bin empty --yes
        volstore volume bin list --json kept > left
        """
    )
    (left,) = json.loads((site.node.folder / "left").read_text())
    assert (left["ID"], left["InBin"], (site.node.folder / "volumes" / left["ExternalID"]).is_dir()) == (
        "kept",
        False,
        True,
    )


def test_the_user_of_a_runbook_can_say_no(sites, commit):
    site, id = sites(commit), "00000003-1111-2222-3333-000000000003"
    site.ask("PUT", f"/v1/node/{id}", {"Name": "far", "Status": "down", "ManagesVolumes": True, "SecretID": id[::-1]})
    site.script(
        f"""
        volstore operator snapshot save before.snap
        volstore namespace apply runbook
        export VOLSTORE_NAMESPACE=runbook
        echo 'class "binned" {{ plugin_id = "dir"  keep_deleted = "1h" }}' | volstore class apply -
        for id in deleted kept; do volstore volume create $id --class binned; done
        volstore volume delete --yes deleted
        volstore volume deregister kept
        volstore volume bin empty deleted && exit 1
        volstore volume bin empty --kept kept && exit 1
        volstore node fence --force {id} && exit 1
        volstore operator snapshot restore before.snap && exit 1
        volstore namespace status runbook
        """,
        answers="nnnn",
    )
    left = site.ask("GET", "/v1/volumes/kept?namespace=runbook")
    assert {row["ID"]: row["InBin"] for row in left} == {"deleted": True, "kept": False}
    assert not site.ask("GET", f"/v1/node/{id}/volumes")["Fenced"]


def test_a_deregistered_volume_is_erased(sites, commit):
    site = sites(commit)
    disks = set((site.node.folder / "volumes").glob("vol-*"))
    site.script(
        """
        volstore namespace apply erased
        export VOLSTORE_NAMESPACE=erased
        echo 'class "binned" { plugin_id = "dir"  keep_deleted = "1h" }' | volstore class apply -
        volstore volume create v --class binned
        volstore volume deregister v
        volstore volume bin empty --kept v
        """,
        answers="y",
    )
    assert site.ask("GET", "/v1/volumes/kept?namespace=erased") == []
    assert set((site.node.folder / "volumes").glob("vol-*")) == disks
