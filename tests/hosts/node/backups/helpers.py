"""Helpers that the tests of the node agent's backup jobs share."""

import pytest

from tests.hosts.node.backups.conftest import PASSWORD
from volstore.hosts.node.lifecycle.jobs import JobFailed


def refusal(do, *arguments, **fields):
    with pytest.raises(JobFailed) as failure:
        do(*arguments, **fields)
    assert PASSWORD not in str(failure.value)
    return f"{failure.value.code}: {failure.value}"


def largest(folder):
    return max((path for path in folder.rglob("*") if path.is_file()), key=lambda path: path.stat().st_size)


def flip_a_byte(file):
    content = bytearray(file.read_bytes())
    content[len(content) // 2] ^= 1
    file.chmod(0o600)
    file.write_bytes(content)
