"""The list of volstore's own CSI plugins. CONTRIBUTING.md has the recipe for a new plugin.

Each plugin is a folder with these parts:

- `__init__.py` has the driver's `NAME`, and the `PROPERTIES` that the plugin declares to node agents and servers.
- `verb.py` has `verb`, which is the command `volstore plugin FOLDER`, and `SETUP`, which holds the plugin's options of
  `volstore setup node`. The command line loads this module for its help, so it imports the rest only when it runs.
- `setup.py` has the functions of `volstore.setup.storage.PluginSetup`.
- `units/` has the plugin's units of systemd.
"""

from __future__ import annotations

from importlib import import_module
from types import ModuleType

PLUGINS = ("dir", "lvm", "replicated")


def modules(part: str) -> dict[str, ModuleType]:
    """Import the module `part`, such as "verb", of each plugin. The keys are the names of the plugins' folders."""
    return {folder: import_module(f"{__name__}.{folder}.{part}") for folder in PLUGINS}
