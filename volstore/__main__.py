"""`python -m volstore`: the same as the console script."""

import os
import sys


def _leave_the_current_folder() -> None:
    """`python -m` looks for modules in the current folder first, where a `cluster.py` would take the place of ours. The
    folder counts only if this program is in it; then child processes need it, too."""
    if sys.flags.safe_path:
        return
    home = os.path.dirname(os.path.dirname(__file__))  # noqa: PTH120  # pathlib might come from that folder
    if sys.path[0] == home:
        os.environ["PYTHONPATH"] = os.pathsep.join(filter(None, (home, os.environ.get("PYTHONPATH"))))
    elif os.path.isdir(sys.path[0]) and os.path.samefile(sys.path[0], os.curdir):  # noqa: PTH112, PTH121
        del sys.path[0]


_leave_the_current_folder()

from volstore.cli import main  # noqa: E402

sys.exit(main())
