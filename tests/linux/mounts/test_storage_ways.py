"""A sick holder's ways to its storage, and a standby's look along them."""

import asyncio
import socket

import pytest

from volstore.linux.mounts import storage_ways
from volstore.linux.mounts.storage_ways import leads_to_storage, of_disk, of_file_system


@pytest.mark.parametrize(
    ("fs_type", "source", "options", "ways"),
    [
        ("nfs4", "nas:/v", "rw,vers=4.2,proto=tcp,clientaddr=10.0.0.2,addr=10.0.0.9", ["tcp:10.0.0.9:2049"]),
        ("nfs", "nas:/v", "rw,proto=tcp6,port=20490,addr=fd00::9", ["tcp:fd00::9:20490"]),
        ("nfs", "nas:/v", "rw,proto=udp,addr=10.0.0.9", []),
        ("cifs", "//nas/v", "rw,addr=10.0.0.9", ["tcp:10.0.0.9:445"]),
        ("ceph", "10.0.0.1:6789,[fd00::2]:3300:/v", "rw", ["tcp:10.0.0.1:6789", "tcp:fd00::2:3300"]),
        ("ext4", "/dev/sda", "rw", []),
    ],
)
def test_a_network_file_system_names_its_servers(fs_type, source, options, ways):
    assert of_file_system(fs_type, source, options) == ways


def test_a_logical_volume_leads_to_the_disk_and_the_portal_below_it(tmp_path):
    disk, connection = "devices/host2/session3/target/block/sdb", "class/iscsi_connection/connection3:0"
    files = {
        f"{disk}/sdb1/partition": "1",
        f"{disk}/device/wwid": "t10.ACME    disk 7",
        f"{connection}/persistent_address": "10.0.0.8",
        f"{connection}/persistent_port": "3260",
    }
    for name, text in files.items():
        (tmp_path / name).parent.mkdir(parents=True, exist_ok=True)
        (tmp_path / name).write_text(f"{text}\n")
    (tmp_path / "dm-0/slaves").mkdir(parents=True)
    (tmp_path / "dm-0/slaves/sdb1").symlink_to(tmp_path / disk / "sdb1")
    assert list(of_disk(tmp_path / "dm-0", tmp_path)) == ["disk:t10.ACME_disk_7", "tcp:10.0.0.8:3260"]


def test_one_server_that_answers_is_enough_and_no_way_says_nothing():
    with socket.create_server(("127.0.0.1", 0)) as server, socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))
        good, dead = (f"tcp:127.0.0.1:{each.getsockname()[1]}" for each in (server, closed))
        results = [asyncio.run(leads_to_storage(ways)) for ways in ([dead, good], [dead], ["disk:none", "tcp:x"], [])]
    assert results == [True, False, None, None]


@pytest.mark.parametrize("answers", [True, False])
async def test_an_nfs_server_must_answer_and_not_only_accept(answers, monkeypatch):
    async def serve(reader, writer):
        length = int.from_bytes(await reader.readexactly(4)) & 0x7FFFFFFF
        if (await reader.readexactly(length))[12:16] == (100003).to_bytes(4) and answers:
            writer.write(b"\x80")
        await reader.read()
        writer.close()

    async with await asyncio.start_server(serve, "127.0.0.1", 0) as server:
        port = server.sockets[0].getsockname()[1]
        monkeypatch.setattr(storage_ways, "NFS_PORT", port)
        monkeypatch.setattr(storage_ways, "SECONDS", 30 if answers else 0.1)
        assert await leads_to_storage([f"tcp:127.0.0.1:{port}"]) is answers


def test_the_disks_below_a_replicated_volume_are_no_way_for_another_host(tmp_path):
    for name in ("dm-0", "drbd7800"):
        (lower := tmp_path / name / "slaves/vdb").mkdir(parents=True)
        (lower / "serial").write_text("data")
    assert list(storage_ways.of_disk(tmp_path / "dm-0", tmp_path)) == ["disk:data"]
    assert list(storage_ways.of_disk(tmp_path / "drbd7800", tmp_path)) == []
