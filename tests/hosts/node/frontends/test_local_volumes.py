"""An engine's local volume with the name of one of volstore's. tests/real_hosts has the real engines."""

import shutil

from volstore.hosts.node.frontends.engines import local_volumes
from volstore.protocol.service_events import HIDING_ATTRIBUTE


async def test_a_local_volume_that_hides_one_of_the_registry_is_reported_while_it_exists(tmp_path, monkeypatch):
    monkeypatch.setattr(local_volumes, "FOLDERS", {"docker": tmp_path / "none", "podman": tmp_path})
    monkeypatch.setattr(shutil, "which", str)
    for name in ("db", "bound", "own"):
        (tmp_path / name / "_data").mkdir(parents=True)
    (tmp_path / "bound/opts.json").touch()
    told = []
    watch = local_volumes.LocalVolumeWatch(lambda name: name != "own", lambda: told.append(watch.attributes()))
    await watch.look()
    await watch.look()
    shutil.rmtree(tmp_path / "db")
    await watch.look()
    assert told == [{HIDING_ATTRIBUTE: "podman"}, {}]
