"""An fstab line or a mount unit without _netdev gets from the node's watch into health, until it is mended."""

import asyncio
from functools import partial

from msgspec.structs import asdict, replace

from tests.problems import of_registry
from tests.registry.core.attachments.helpers import managed
from tests.registry.core.machine import Machine
from volstore.hosts.node import early_mounts
from volstore.linux.mounts import mount_points
from volstore.registry.core.nodes.rows import ReportedNode


def health_with(attributes):
    machine, command = Machine().measured(), managed("a")
    node = ReportedNode(**asdict(command.node) | {"name": "a", "attributes": attributes})
    machine.done(replace(command, node=node))
    return [one.text for one in of_registry(machine.state, machine.state.stamp) if one.kind == "no-netdev"]


async def test_health_names_each_mount_without_netdev_until_it_is_mended(tmp_path, monkeypatch):
    fstab, unit, changed = tmp_path / "fstab", tmp_path / "u.mount", asyncio.Event()
    monkeypatch.chdir(tmp_path)
    here = partial(mount_points.all_lacking_netdev, fstab.relative_to(tmp_path), [tmp_path.relative_to(tmp_path)])
    monkeypatch.setattr(mount_points, "all_lacking_netdev", here)
    monkeypatch.setattr(early_mounts, "LOOK_SECONDS", 0)
    fstab.write_bytes(b"a /caf\xe9 volstore\nb /b volstore _netdev\n#c /c volstore\n/dev/sda / ext4 defaults\n")
    unit.write_text("[Mount]\nType=volstore\nWhere=/u\nOptions=nofail\n")
    watch = early_mounts.EarlyMountWatch(changed.set)
    (text,) = health_with(watch.attributes())
    assert text.endswith(r"/caf\udce9 in fstab, /u in u.mount")

    fstab.write_text("a /a volstore nofail,_netdev\n")
    unit.unlink()
    running = asyncio.create_task(watch.run())
    await asyncio.wait_for(changed.wait(), 30)
    running.cancel()
    assert health_with(watch.attributes()) == []
