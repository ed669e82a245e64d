"""Makes each build of the package begin empty. All else about the package is in pyproject.toml.

`pip install .` collects the modules in the clone's `build/lib`, and setuptools never removes one from there. So after a
`git pull`, an upgrade would also install the modules that only the earlier release had. The server imports every module
of `volstore.registry.api`, and wouldn't start with those.
"""

import shutil
from pathlib import Path

from setuptools import setup
from setuptools.command.build import build


class CleanBuild(build):
    def run(self):
        for package in ("volstore", "cluster"):
            if (earlier := Path(self.build_lib, package)).exists():
                shutil.rmtree(earlier)
        super().run()


setup(cmdclass={"build": CleanBuild})
