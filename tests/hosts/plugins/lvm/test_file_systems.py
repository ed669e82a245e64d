"""A new file system has the same features whichever host has made it. These tests run the real programs on files."""

import shutil
import subprocess

import pytest

from volstore.hosts.plugins.lvm import file_systems, programs

NEWER_DEFAULTS = """
[defaults]
    base_features = sparse_super,large_file,filetype,resize_inode,dir_index,ext_attr,inline_data
    blocksize = 1024
[fs_types]
    ext4 = {
        features = has_journal,extent,huge_file,flex_bg,metadata_csum,metadata_csum_seed,64bit,large_dir
    }
"""


async def test_ext4_does_not_follow_the_defaults_of_its_host(tmp_path, monkeypatch):
    if not shutil.which("dumpe2fs"):
        pytest.skip("there is no dumpe2fs")
    (tmp_path / "mke2fs.conf").write_text(NEWER_DEFAULTS)
    monkeypatch.setenv("MKE2FS_CONFIG", str(tmp_path / "mke2fs.conf"))
    (image := tmp_path / "image").write_bytes(bytes(8 * 2**20))
    await file_systems.make(image, "ext4", subprocess.DEVNULL)
    lines = (await programs.run("dumpe2fs", "-h", str(image))).splitlines()
    facts = {name: value.split() for name, _, value in (line.partition(":") for line in lines)}
    assert facts["Block size"] == ["4096"]
    assert " ".join(sorted(facts["Filesystem features"])) == (
        "64bit dir_index dir_nlink ext_attr extent extra_isize filetype flex_bg has_journal huge_file large_file "
        "metadata_csum resize_inode sparse_super"
    )


async def test_this_hosts_mkfs_xfs_takes_the_features(tmp_path):
    if not shutil.which("xfs_db"):
        pytest.skip("there is no xfs_db")
    with (image := tmp_path / "image").open("wb") as file:
        file.truncate(300 * 2**20)
    await file_systems.make(image, "xfs", subprocess.DEVNULL)
    features = set((await programs.run("xfs_db", "-r", "-c", "version", str(image))).split()[-1].split(","))
    assert {"CRC", "REFLINK", "FINOBT"} <= features
    assert not {"RMAPBT", "INOBTCNT", "NREXT64", "EXCHANGE", "PARENT", "METADIR"} & features


@pytest.mark.parametrize(
    ("version", "named", "unknown"),
    [("5.0.0", "rmapbt=0", "bigtime"), ("6.4.0", "nrext64=0", "parent"), ("6.13.0", "metadir=0", "?")],
)
async def test_mkfs_xfs_gets_only_the_options_that_it_knows(tmp_path, monkeypatch, version, named, unknown):
    commands = []

    async def run(*words, lock=None):
        commands.append(" ".join(words))
        return f"mkfs.xfs version {version}"

    monkeypatch.setattr(programs, "run", run)
    await file_systems.make(tmp_path / "image", "xfs", 0)
    assert (named in commands[-1], unknown in commands[-1]) == (True, False)
