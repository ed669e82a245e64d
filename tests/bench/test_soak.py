"""The soak tells a leak from a saw-tooth, and from what fills up at first."""

from tests.bench.soak import JOURNAL, MOST, too_much


def test_only_what_still_grows_in_the_second_half_is_too_much() -> None:
    memory, descriptors, disk = MOST
    full_soon = [60.0 + min(n, 100) for n in range(300)]
    leak = [60.0 + 0.1 * n for n in range(300)]
    saw_tooth = [4.0 + n % 20 for n in range(300)]
    assert not too_much({"s1": {memory: full_soon, descriptors: [60.0] * 300, disk: saw_tooth}})
    assert too_much({"s2": {memory: leak}}) == ["memory, MiB of s2 grew by 14.9 in the second half, from 75.0"]


def test_a_journal_may_fill_a_segment_slowly_but_must_free_old_segments() -> None:
    assert not too_much({"s1": {JOURNAL: [2.0 + n % 150 * 16 / 150 for n in range(300)]}})
    assert too_much({"s1": {JOURNAL: [n / 9 for n in range(300)]}}) == ["journal, MiB of s1 reached 33.2"]
