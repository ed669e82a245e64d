"""Collects the endpoints of this package.

An endpoint is served if it is a public constant of any module here, or is in a tuple that is one. Those that need a
running server are made by functions in `operator/`, which `volstore/server/server.py` calls.
"""

from __future__ import annotations

from collections.abc import Iterator
from importlib import import_module
from pkgutil import walk_packages

from volstore import api
from volstore.http.server.router import routes_of


def _constants() -> Iterator[object]:
    for module in walk_packages(api.__path__, f"{api.__name__}."):
        for name, value in tuple(vars(import_module(module.name)).items()):
            if not name.startswith("_"):
                yield from value if isinstance(value, tuple) else (value,)


ROUTES = routes_of(_constants())
