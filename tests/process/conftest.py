"""For the tests of real agents."""

from tests import forked


def pytest_collection_finish() -> None:
    """Before the workers are forked: otherwise each would have parents of its own, with all their imports."""
    forked.parents()
