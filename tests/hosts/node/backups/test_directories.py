"""When a volume counts as empty, for a backup and for a restore."""

import os
import stat

import pytest
from msgspec.structs import replace

from volstore.hosts.node.backups import top_directory
from volstore.hosts.node.backups.new_disk import NotNew, being_filled


@pytest.mark.parametrize(
    ("names", "is_empty"),
    [("", True), ("socket cache", True), (".hidden", False), ("pipe", False), ("socket cache rows", False)],
)
async def test_a_volume_is_saved_as_empty_only_if_restic_would_find_nothing(tmp_path, names, is_empty):
    for name in names.split():
        os.mknod(tmp_path / name, {"socket": stat.S_IFSOCK, "pipe": stat.S_IFIFO}.get(name, stat.S_IFREG) | 0o600)
    assert (await top_directory.read(str(tmp_path), ["cache"])).empty == is_empty


async def test_the_top_directory_gets_its_owner_and_mode_back(tmp_path):
    owner = (70, 71) if os.geteuid() == 0 else (os.geteuid(), os.getegid())
    top = top_directory.TopDirectory(*owner, "1750", empty=True)
    await top_directory.write(str(tmp_path), top)
    # The folder may have inherited ACLs from the folder above it.
    assert replace(await top_directory.read(str(tmp_path)), attributes={}) == top


async def test_only_the_same_restore_may_write_over_what_an_attempt_has_left(tmp_path):
    volume = tmp_path / "volume"
    (volume / "lost+found").mkdir(parents=True)

    async def restore(operation_id, *, fails=False):
        async with being_filled(str(volume), operation_id, tmp_path / "note"):
            (volume / "rows").write_text(operation_id)
            if fails:
                raise TimeoutError

    with pytest.raises(TimeoutError):
        await restore("ours", fails=True)
    for _ in range(2):  # The second time, the attempt has ended and its report was lost.
        with pytest.raises(NotNew):
            await restore("another")
        await restore("ours")
    assert sorted(path.name for path in volume.iterdir()) == ["lost+found", "rows"]
