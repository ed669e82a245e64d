"""`make check AREA=…` needs a folder of tests for each package."""

from tests.parts import TESTS


def test_every_package_has_a_folder_of_tests():
    packages = [file.parent.name for file in TESTS.parent.glob("volstore/*/__init__.py")]
    assert {name for name in packages if not any((TESTS / name).rglob("test_*.py"))} == set()
