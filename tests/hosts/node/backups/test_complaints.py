"""Which of restic's complaints show damage. Damage ends a repository's use, and a target that is away must not."""

import json

import pytest

from volstore.hosts.node.backups.complaints import failed_downloads, signs_of_damage
from volstore.hosts.node.backups.restic import FAILED, INCOMPLETE, LOCKED, Output

REFUSED = "Load(<data/0a>, 0, 0) failed: 403 Forbidden"
REMOVED = "Load(<index/0a>, 0, 0) failed: file does not exist"
CONCLUDED = "blob 0a not found in index"
BAD_PARENT = f"tree {'a' * 64} could not be loaded"


@pytest.mark.parametrize(
    "proof",
    [
        "ciphertext verification failed",
        "Load(<data/0a>, 0, 0): invalid data returned",
        "nonce is invalid",
        "file is too short",
        "pack 0a: does not exist",
        "pack 0a: unexpected file size",
        "unexpected pack id",
        "repository already contains keys",
        "Load(<data/0a>, 0, 0) failed: file does not exist",
        f"open /target/data/aa/{'a' * 64}: no such file or directory",
    ],
)
def test_a_wrong_or_missing_file_is_damage_even_beside_a_refused_download(proof):
    output = Output(complaints=[REFUSED, REMOVED, proof])
    assert (signs_of_damage(FAILED, output), failed_downloads(output)) == ([proof], [REFUSED])
    assert not any(signs_of_damage(code, output) for code in (None, LOCKED, INCOMPLETE))


@pytest.mark.parametrize(
    ("code", "complaints", "errors", "is_damage"),
    [
        (FAILED, [CONCLUDED], 0, True),
        (FAILED, [CONCLUDED, REFUSED], 1, False),
        (FAILED, ["unknown words"], 1, True),
        (FAILED, ["unknown words"], 0, False),
        (FAILED, ["<lock/0a>: ciphertext verification failed"], 1, False),
        (FAILED, ["Save(<data/0a>): no such file or directory"], 0, False),
        (INCOMPLETE, [BAD_PARENT], 0, True),
        (INCOMPLETE, [BAD_PARENT, REFUSED], 0, False),
    ],
)
def test_restics_own_verdict_counts_only_if_it_could_read_the_target(code, complaints, errors, is_damage):
    assert bool(signs_of_damage(code, Output(complaints=complaints, summary={"num_errors": errors}))) == is_damage


def test_a_file_lacks_only_attributes_if_none_of_its_errors_says_more():
    output, attribute = Output(), "xattr.LSet: not supported"
    for item, text in (("/a", attribute), ("/b", "bad"), ("/b", attribute), ("/c", attribute), ("/c", "bad")):
        message = {"message_type": "error", "during": "restore", "error": {"message": text}, "item": item}
        output.take_error(json.dumps(message))
    assert output.failed_files == {"/a": True, "/b": False, "/c": False}
