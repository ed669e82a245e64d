"""`volstore audit verify`: whole and broken audit logs."""

import gzip
import json
from pathlib import Path

from tests.cli.conftest import Cli
from volstore.common.audit_file import AuditFile


async def test_it_counts_whole_lines_and_names_the_first_bad_one(tmp_path: Path, cli: Cli) -> None:
    path = tmp_path / "audit.jsonl"
    file = AuditFile(path)
    file.append([b'{"n":1}', b'{"n":2}', b'{"n":3}'])
    file.close()
    whole = await cli("audit", "verify", str(path))
    assert (whole.code, whole.stdout.split()) == (0, ["Entries", "=", "3", "Last", "Hash", "=", file.last])
    assert json.loads((await cli("audit", "verify", "-json", str(path))).stdout)["Entries"] == 3

    path.write_text(path.read_text().replace('"n":2', '"n":4'))
    broken = await cli("audit", "verify", str(path))
    assert (broken.code, broken.stdout) == (1, "")
    assert f"{path}:2: this line was changed" in broken.stderr
    assert "No such file" in (await cli("audit", "verify", str(tmp_path / "none"))).stderr


async def test_a_file_whose_hashes_were_all_removed_does_not_pass(tmp_path: Path, cli: Cli) -> None:
    path = tmp_path / "audit.jsonl"
    path.write_text('{"n":1}\n{"n":3}\n')
    stripped = await cli("audit", "verify", str(path))
    assert (stripped.code, "2 lines have no hash" in stripped.stderr) == (1, True)
    assert (await cli("audit", "verify", "--allow-unchained", str(path))).code == 0


async def test_a_damaged_archive_is_named(tmp_path: Path, cli: Cli) -> None:
    path, packed = tmp_path / "audit.jsonl.1.gz", gzip.compress(b'{"n":1}\n' * 100)
    for content in (packed[:-12], packed[:10] + b"\xff" * 20, b"no archive"):
        path.write_bytes(content)
        damaged = await cli("audit", "verify", str(path))
        assert (damaged.code, f"{path}:" in damaged.stderr, "can't be unpacked" in damaged.stderr) == (1, True, True)
