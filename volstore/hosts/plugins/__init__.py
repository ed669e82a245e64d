"""volstore's own CSI plugins. `volstore/shipped/plugins.py` lists them, and docs/contributing/recipes.md has a recipe.

Each plugin is a folder with these parts:

- `__init__.py` has the driver's `NAME`, and the `PROPERTIES` that the plugin declares to node agents and servers.
- `verb.py` has `verb`, which is the command `volstore plugin FOLDER`, and `SETUP`, which holds the plugin's options of
  `volstore setup node`. The command line loads this module for its help, so it imports the rest only when it runs.
- `setup.py` has the functions of `volstore.setup.storage.PluginSetup`.
- `units/` has the plugin's units of systemd.
"""
