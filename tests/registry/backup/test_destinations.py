"""Places of backups behave alike, whether a folder or a bucket, and say in words what goes wrong."""

import itertools
import os
import re
import socket
import subprocess
import sys
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.registry.backup.helpers import address, s3
from volstore.registry.backup import destinations
from volstore.registry.backup.destinations import DestinationError, destination_at, located, ours

__all__ = ["address", "s3"]

OLD, NEW = "volstore-20260101-1767225600.snap", "volstore-20260102-1767312000.snap"


def test_a_file_that_is_written_is_listed_read_and_removed(address: str) -> None:
    there = destination_at(address)
    assert there.kept() == []
    there.write(OLD, b"one")
    there.write(OLD, b"other")  # in its place
    there.write("mine.snap", b"2")
    assert sorted((one.name, one.size) for one in there.kept()) == [("mine.snap", 1), (OLD, 5)]
    same, name = located(there.address(OLD))
    assert same.read(name) == b"other"
    there.remove(OLD)
    assert [one.address for one in there.kept()] == [f"{address}/mine.snap"]
    with pytest.raises(DestinationError, match=r"(No such file or directory|there is no such backup)$"):
        there.read(OLD)


@pytest.mark.slow
def test_only_what_lies_directly_in_a_folder_is_in_it(s3: str) -> None:
    destination_at(s3).write("a.snap", b"1")
    destination_at(f"{s3}/x").write("b.snap", b"1")
    assert [one.address for one in destination_at(s3).kept()] == [f"{s3}/a.snap"]
    assert [one.address for one in destination_at(f"{s3}/x/").kept()] == [f"{s3}/x/b.snap"]


def test_a_file_that_another_program_keeps_there_does_not_count(tmp_path: Path) -> None:
    there = destination_at(str(tmp_path))
    for name, written in ((OLD, 1000), (NEW, 2000), ("etcd.snap", 9000)):
        there.write(name, b"1")
        os.utime(tmp_path / name, (written, written))
    assert [one.name for one in ours(there)] == [NEW, OLD]


@pytest.mark.parametrize("wrong", ["s3://", "s3:///x", "s3://a b/x"])
def test_an_address_without_a_bucket_is_refused(wrong: str) -> None:
    with pytest.raises(DestinationError, match="names no bucket"):
        located(wrong)


@pytest.mark.slow
def test_a_bucket_that_is_not_there_is_named(s3: str) -> None:
    with pytest.raises(DestinationError, match=r"^s3://nowhere/: there is no such bucket$"):
        destination_at("s3://nowhere").kept()


@pytest.mark.slow
def test_wrong_and_missing_keys_are_told_apart(s3: str, monkeypatch: pytest.MonkeyPatch, tmp_path: Path) -> None:
    monkeypatch.setattr("moto.settings.INITIAL_NO_AUTH_ACTION_COUNT", 0.0)  # until then moto believes everybody
    monkeypatch.setenv("AWS_ACCESS_KEY_ID", "stranger")
    with pytest.raises(DestinationError, match=r"the storage doesn't know the access key \(AWS_ACCESS_KEY_ID\)$"):
        destination_at(s3).write(OLD, b"1")
    monkeypatch.delenv("AWS_ACCESS_KEY_ID")
    monkeypatch.setenv("HOME", str(tmp_path))
    with pytest.raises(DestinationError, match="no access key is given: set AWS_ACCESS_KEY_ID"):
        destination_at(s3).write(OLD, b"1")


def _is_whole(request: bytes) -> bool:
    head, end, body = request.partition(b"\r\n\r\n")
    length = re.search(rb"(?i)content-length: (\d+)", head)
    return bool(end) and len(body) == (int(length[1]) if length else 0)


@contextmanager
def breaking_off(monkeypatch: pytest.MonkeyPatch, *answers: bytes, whole: bool = False) -> Iterator[None]:
    """Storage that takes a part of each request, gives the next of these answers, and closes the connection. A client
    whose request isn't taken `whole` may see a reset instead of the answer."""
    monkeypatch.setattr(destinations, "TRIES", len(answers))
    with socket.create_server(("127.0.0.1", 0)) as listening:

        def serve() -> None:
            for answer in itertools.cycle(answers):
                try:
                    connection, _ = listening.accept()
                except OSError:
                    return
                with connection:
                    request = connection.recv(1024)
                    while whole and not _is_whole(request):
                        request += connection.recv(1024)
                    connection.sendall(answer)

        thread = threading.Thread(target=serve)
        thread.start()
        monkeypatch.setenv("AWS_ENDPOINT_URL", f"http://127.0.0.1:{listening.getsockname()[1]}")
        try:
            yield
        finally:
            listening.shutdown(socket.SHUT_RDWR)
            thread.join()


@pytest.mark.slow
def test_storage_that_vanishes_in_the_middle_is_a_failure_in_words(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with breaking_off(monkeypatch, b""), pytest.raises(DestinationError, match=f"^{s3}/{OLD}: "):
        destination_at(s3).write(OLD, bytes(8 << 20))
    half = b"HTTP/1.1 200 OK\r\nETag: x\r\nContent-Length: 100\r\n\r\nhalf of it"
    with breaking_off(monkeypatch, half), pytest.raises(DestinationError, match=f"^{s3}/{OLD}: "):
        destination_at(s3).read(OLD)


WELCOME = b"<html>Welcome to our network</html>"


def last_answer(status: str, body: bytes = b"") -> bytes:
    """`status` may have header lines behind it."""
    return f"HTTP/1.1 {status}\r\nConnection: close\r\nContent-Length: {len(body)}\r\n\r\n".encode() + body


@pytest.mark.slow
def test_a_download_that_breaks_off_is_repeated(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    whole = last_answer("200 OK\r\nETag: x", b"all of it")
    with breaking_off(monkeypatch, whole[:-3], whole[:-1], whole, whole=True):
        assert destination_at(s3).read(OLD) == b"all of it"


@pytest.mark.slow
def test_a_list_whose_rest_cant_be_asked_for_is_a_failure(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    part = b"<ListBucketResult><Name>backups</Name><IsTruncated>true</IsTruncated></ListBucketResult>"
    with (
        breaking_off(monkeypatch, last_answer("200 OK", part), whole=True),
        pytest.raises(DestinationError, match="only a part of its list"),
    ):
        destination_at(s3).kept()


@pytest.mark.parametrize(
    ("answer", "why"),
    [
        (last_answer("200 OK", WELCOME), "no S3-compatible storage$"),
        (last_answer("403 No", WELCOME), "the storage answers 403$"),
        (
            last_answer("301 Moved\r\nLocation: https://storage.example/"),
            r"no S3-compatible storage: it redirects \(AWS_ENDPOINT_URL\)$",
        ),
    ],
    ids=["a website", "a proxy", "a redirection"],
)
@pytest.mark.slow
def test_a_server_that_is_no_storage_is_not_believed(
    s3: str, monkeypatch: pytest.MonkeyPatch, answer: bytes, why: str
) -> None:
    there = destination_at(s3)
    with breaking_off(monkeypatch, answer, whole=True):
        for use in (lambda: there.write(OLD, b"1"), there.kept, lambda: there.read(OLD)):
            with pytest.raises(DestinationError, match=why):
                use()


@pytest.mark.slow
def test_no_error_contains_a_secret(s3: str, monkeypatch: pytest.MonkeyPatch) -> None:
    with monkeypatch.context() as patch:
        patch.setenv("AWS_SESSION_TOKEN", "se\rcret")
        with pytest.raises(
            DestinationError, match="the request can't be sent: is there a line break in a key"
        ) as raised:
            destination_at(s3).kept()
        assert "cret" not in str(raised.value)
    monkeypatch.setattr(destinations, "TRIES", 1)
    monkeypatch.setenv("AWS_ENDPOINT_URL", "http://user:secret@127.0.0.1:1")
    with pytest.raises(DestinationError, match=r'"http://127\.0\.0\.1:1/'):
        destination_at(s3).kept()


def test_half_a_backup_is_not_written(tmp_path: Path) -> None:
    command = [sys.executable, "-m", "volstore.registry.backup.deposit", str(tmp_path), "--name", NEW, "--size", "5"]
    done = subprocess.run(command, input=b"half", capture_output=True, check=False)
    assert (done.returncode, done.stderr) == (1, b"4 bytes of a backup of 5 came: nothing is written")
    assert list(tmp_path.iterdir()) == []


def test_without_the_library_it_is_named(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(destinations, "find_spec", lambda name: None)
    with pytest.raises(DestinationError, match=r"pip install 'volstore\[s3\]'$"):
        destination_at("s3://backups")
