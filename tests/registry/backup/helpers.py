"""Helpers that the tests of registry backups share."""

import io
import tarfile
from collections.abc import Iterator
from datetime import UTC, datetime
from pathlib import Path

import pytest

from tests.registry.backup.storage import bucket
from volstore.registry.backup.archive import BackupMeta, pack
from volstore.registry.backup.destinations import Destination, new_name
from volstore.registry.backup.pruning import Owner

STATE = b"some state " * 500
META = BackupMeta("2-7-1", 7, 2, len(STATE), cluster_id="c", time="2023-11-14T22:13:20Z", build="0.1.0")
PACKED = pack(META, [STATE[:1000], STATE[1000:]])
DAY = 86_400
BEGAN = 1_700_000_000
OWNER = Owner("c1", BEGAN * 10**9, 1000)


def archive(entries: dict[str, bytes], kind: bytes = tarfile.REGTYPE) -> bytes:
    packed = io.BytesIO()
    with tarfile.open(fileobj=packed, mode="w:gz") as written:
        for name, data in entries.items():
            entry = tarfile.TarInfo(name)
            entry.size, entry.type = len(data), kind
            written.addfile(entry, io.BytesIO(data))
    return packed.getvalue()


@pytest.fixture
def s3(monkeypatch: pytest.MonkeyPatch) -> Iterator[str]:
    with bucket(monkeypatch) as name:
        yield f"s3://{name}"


@pytest.fixture(params=["folder", pytest.param("bucket", marks=pytest.mark.slow)])
def address(request: pytest.FixtureRequest, tmp_path: Path) -> str:
    if request.param == "folder":
        return str(tmp_path)
    return f"{request.getfixturevalue('s3')}/of/volstore"


def backup(day: float, index: int = 5, origin: int = OWNER.origin, cluster: str = "c1") -> bytes:
    time = f"{datetime.fromtimestamp(BEGAN + day * DAY, UTC):%Y-%m-%dT%H:%M:%SZ}"
    return pack(BackupMeta("id", index, 1, 1, cluster_id=cluster, time=time, origin=origin), [b"1"])


def save(there: Destination, day: float, **meta) -> str:
    """Save a backup of so many days after the cluster began."""
    name = new_name(datetime.fromtimestamp(BEGAN + day * DAY, UTC))
    there.write(name, backup(day, **meta))
    return name
