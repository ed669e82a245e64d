"""Each package has a folder of tests, which `make check AREA=…` needs, and a layer, which `make lint` checks."""

import tomllib

from tests.parts import TESTS

SOURCE = TESTS.parent / "volstore"
SIDES = (SOURCE / "registry", SOURCE / "hosts")
PACKAGES = {file.parent for folder in (SOURCE, *SIDES) for file in folder.glob("*/__init__.py")} - set(SIDES)


def test_every_package_has_a_folder_of_tests():
    assert {path for path in PACKAGES if not any((TESTS / path.relative_to(SOURCE)).rglob("test_*.py"))} == set()


def test_every_package_and_module_has_a_layer():
    contracts = tomllib.loads((TESTS.parent / "pyproject.toml").read_text())["tool"]["importlinter"]["contracts"]
    (layers,) = (contract["layers"] for contract in contracts if contract.get("containers") == ["volstore"])
    modules = {file.with_suffix("") for folder in (SOURCE, *SIDES) for file in folder.glob("*.py")}
    found = {".".join(path.relative_to(SOURCE).parts) for path in PACKAGES | modules if path.name != "__init__"}
    assert found == {name for layer in layers for name in layer.split(" | ")}
