"""`volstore setup node` with storage, on directories that stand for machines. tests/machines runs it with NFS."""

import re
import stat

import pytest

from tests.hosts.csi.world import needs_root
from tests.invitations import with_tokens
from tests.process.sites import a_site

pytestmark = [pytest.mark.xdist_group("setup-storage"), needs_root]


@pytest.fixture(scope="module")
def site():
    with a_site() as site:
        site.join = ("--join", re.search(r"setup node --join (\S+)", with_tokens(site.done(*site.server("s1"))))[1])
        yield site


def test_bad_storage_is_refused_before_anything_is_written(site):
    (site.folder / "used/photos").mkdir(parents=True)
    for options, error in [
        (["--nfs", "/export"], "write it as HOST:/PATH"),
        (["--nfs", "My NAS=nas:/export"], "is no ID"),
        (["--nfs", "nas:/one", "--nfs", "nas:/two"], "two plugins have the ID nfs"),
        (["--shared-dir", "volumes"], "no absolute path"),
        (["--shared-dir", site.folder / "missing"], "there is no directory"),
        (["--shared-dir", site.folder / "used"], "holds 'photos'"),
    ]:
        code, said = site.run("setup", "node", "--dir", site.folder / "bad", *site.join, *options)
        assert (code != 0, error in said) == (True, True), said
    assert not (site.folder / "bad").exists()
    assert [path.name for path in (site.folder / "used").iterdir()] == ["photos"]


def test_nodes_share_one_folder_and_the_join_token_makes_its_class(site):
    shared, other = site.folder / "shared", site.folder / "other"
    shared.mkdir()
    other.mkdir()
    site.done(*site.node("h1", *site.join, "--plugin", "dir"), on="h1")
    said = site.done(*site.node("h1", "--shared-dir", shared), on="h1")
    assert "plugin shared has no class yet, as this command has no join token" in said
    assert stat.S_IMODE(shared.stat().st_mode) == stat.S_IMODE((site.folder / "h1/volumes").stat().st_mode) == 0o700

    code, said = site.run(*site.node("h2", *site.join, "--shared-dir", other), on="h2")
    assert (code, "is not the folder of the plugin shared of the other nodes" in said) == (1, True)
    assert list(other.iterdir()) == []
    assert "Class shared makes its volumes" in site.done(*site.node("h2", *site.join, "--shared-dir", shared), on="h2")
    assert "Wrote" not in site.done(*site.node("h2", "--shared-dir", shared), on="h2")

    site.done("volume", "create", "db1", "--class", "shared")
    for name in ("h1", "h2"):
        path, socket = site.folder / name / "db1", ("--socket", site.folder / name / "node.sock")
        site.done("mount", "db1", path, *socket)
        (path / name).touch()
        seen = sorted(file.name for file in path.iterdir())
        site.done("unmount", "db1", *socket)
    assert seen == ["h1", "h2"]

    ((node_id, instance),) = site.client().get("/v1/plugin/csi/dir")["Nodes"].items()
    assert instance["NodeInfo"]["ID"] == f"h1-{node_id[:8]}"
