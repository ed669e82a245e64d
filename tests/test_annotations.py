"""Each annotation of the product can be evaluated, as `inspect.signature`, `help` and msgspec do.

Python evaluates an annotation only when it is asked for, and in the scope of its class. So a method or a slot with the
name of a builtin or of an imported module breaks the annotations beside it, and neither mypy nor an import shows that.
"""

import inspect
from annotationlib import get_annotations
from importlib import import_module
from pkgutil import walk_packages

import cluster
import volstore


def definitions(module):
    for thing in list(vars(module).values()):
        if (inspect.isclass(thing) or inspect.isfunction(thing)) and thing.__module__ == module.__name__:
            yield thing
            for member in vars(thing).values():
                if inspect.isfunction(function := getattr(member, "fget", getattr(member, "__func__", member))):
                    yield function


def test_every_annotation_can_be_evaluated():
    names = [
        one.name for package in (cluster, volstore) for one in walk_packages(package.__path__, f"{package.__name__}.")
    ]
    modules = [import_module(name) for name in names if not name.endswith(".__main__")]
    broken = []
    for thing in (thing for module in modules for thing in definitions(module)):
        try:
            get_annotations(thing)
        except (AttributeError, NameError, TypeError) as error:
            broken.append(f"{thing.__module__}.{thing.__qualname__}: {error}")
    assert broken == []
