"""What the helper of mount(8) refuses before it asks anybody."""

import errno
import os
from functools import partial
from pathlib import Path

import pytest

from volstore.cli import main
from volstore.cli.attachments import fstab
from volstore.cli.attachments.fstab import read_options
from volstore.linux.mounts import mount_points
from volstore.linux.mounts.mount_points import written_options


def test_options_are_volstores_the_paths_or_for_others() -> None:
    read = read_options("defaults,_netdev,nofail,x-systemd.after=a,ro,noexec,class=fast,size=1G,rw", sloppy=False)
    assert (read.own, read.flags) == ({"class": "fast", "size": "1G"}, {"noexec"})
    assert read_options("colour=red,ro", sloppy=True).flags == {"ro"}


@pytest.mark.parametrize(
    ("source", "options", "said"),
    [
        ("db1", "discard", "unknown option discard"),
        ("db1", "remount,ro", "can't be remounted"),
        ("db1", "class=", "class needs a value"),
        ("db1", "size=1GiB", "name the class, too"),
        ("db1", "class=fast,size=large", "is not a size"),
        ("db1", "wait=long", "long"),
        ("/data", "rw", "write volstore:data"),
        ("volstore:", "rw", "name is missing"),
        ("db1", "wait=0s", "no node agent answers"),
    ],
)
def test_a_refusal_has_exit_code_32(
    tmp_path: Path, capsys: pytest.CaptureFixture[str], source: str, options: str, said: str
) -> None:
    assert main(["node", "mount-helper", source, str(tmp_path), "-o", f"{options},socket={tmp_path}/none"]) == 32
    assert said in capsys.readouterr().err


def test_uid_and_gid_are_the_owner_and_the_group() -> None:
    assert read_options("uid=daemon,gid=5", sloppy=False).own == {"owner": "daemon", "group": "5"}


@pytest.mark.parametrize("words", ["-o owner=2", "-oowner=2", "-vo owner=2", "--options owner=2", "--options=owner=2"])
def test_the_options_that_mount_drops_are_found_where_they_were_written(tmp_path: Path, words: str) -> None:
    (fstab := tmp_path / "fstab").write_text("bare /srv/bare volstore\ndb /srv/db/ volstore ro,group=1 0 0\n")
    command = ["mount", *words.split(), "/srv/db"]
    assert written_options("db", "/srv/db", command, fstab) == ["ro", "group=1", "owner=2"]
    assert written_options("another", "/srv/db", command, fstab) == ["owner=2"]


def test_a_fake_mount_asks_nobody(tmp_path: Path) -> None:
    arguments = ["-s", "-f", "-n", "-v", "-o", f"rw,socket={tmp_path}/none"]
    assert main(["node", "mount-helper", "db1", str(tmp_path), *arguments]) == 0
    assert main(["node", "mount-helper", "db1", str(tmp_path / "missing"), *arguments]) == 32


@pytest.mark.parametrize(("options", "warns"), [("defaults", True), ("nofail,_netdev", False)])
@pytest.mark.parametrize(
    ("name", "text"), [("fstab", "db {} volstore {} 0 0"), ("db.mount", "[Mount]\nType=volstore\nWhere={}\nOptions={}")]
)
def test_a_mount_without_netdev_gets_a_warning(tmp_path, monkeypatch, capsys, name, text, options, warns):
    (tmp_path / name).write_text(text.format(tmp_path, options))
    lacking = partial(mount_points.lacking_netdev, fstab=tmp_path / "fstab", unit_directories=[tmp_path])
    monkeypatch.setattr(mount_points, "lacking_netdev", lacking)
    assert main(["node", "mount-helper", "--fake", "db", str(tmp_path)]) == 0
    assert (f"lacks _netdev in {tmp_path / name}" in capsys.readouterr().err) is warns


def test_the_node_agents_warning_reaches_the_user(tmp_path, monkeypatch, capsys):
    said = [{"Kind": "warning", "Text": "volume db is created empty"}, {"Done": "/volume"}]
    monkeypatch.setattr(fstab, "ask", lambda *request, tells: said)
    monkeypatch.setattr(fstab, "_is_mounted", lambda path: True)
    assert main(["node", "mount-helper", "db", str(tmp_path)]) == 0
    assert capsys.readouterr().err == "Warning: volume db is created empty\n"


@pytest.mark.parametrize(
    ("options", "trouble", "code", "deeds"),
    [
        ([], "", 0, ["unbind", "flush", "end-hold"]),
        ([], "busy", 32, ["unbind"]),
        ([], "failed disk", 32, ["unbind", "flush", "end-hold"]),
        (["--lazy"], "", 0, ["unbind", "end-hold"]),
        (["--force"], "", 0, ["unbind", "end-hold"]),
    ],
)
def test_an_unmount_flushes_once_nobody_can_write(tmp_path, monkeypatch, capsys, options, trouble, code, deeds):
    def flush(path):
        done.append("flush" if path.samefile(tmp_path) else path)
        if trouble == "failed disk":
            raise OSError(errno.EIO, "Input/output error")

    done = []
    monkeypatch.setattr(fstab.syscalls, "open_without_mounts", lambda path: os.open(path, os.O_PATH))
    monkeypatch.setattr(fstab, "_unbind", lambda *arguments: done.append("unbind") or trouble == "busy")
    monkeypatch.setattr(fstab, "sync_file_system", flush)
    monkeypatch.setattr(fstab, "ask", lambda socket_path, request: done.append(request["Do"]) or [])
    assert (main(["node", "umount-helper", str(tmp_path), *options]), done) == (code, deeds)
    assert ("last writes may be lost: Input/output error" in capsys.readouterr().err) is (trouble == "failed disk")
