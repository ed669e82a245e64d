"""Work that fails is repeated with growing pauses."""

import pytest

from volstore.common.retry import Backoff, Retry, until_done


def test_pauses_double_up_to_the_longest_and_begin_again_after_a_success():
    retry = Retry(Backoff(1, 5))
    assert [retry.failed() for _ in range(5)] == [1, 2, 4, 5, 5]
    retry.succeeded()
    assert retry.failed() == 1
    assert Backoff(1, 5).after(10**6) == 5


async def test_only_the_passing_error_is_tried_again():
    errors = [ConnectionError(), ConnectionError(), KeyError("lasting"), ConnectionError()]

    async def work():
        if errors:
            raise errors.pop(0)
        return "done"

    with pytest.raises(KeyError, match="lasting"):
        await until_done(work, ConnectionError, Backoff(0, 0))
    assert await until_done(work, ConnectionError, Backoff(0, 0)) == "done"
