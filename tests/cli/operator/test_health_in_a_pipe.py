"""Where health prints its cures in a pipe, as in the mail of a cron job."""

import sys
from contextlib import redirect_stderr

from volstore.cli.operator.health import _show_health


def test_each_cure_follows_its_problems(capsys):
    cures = {"a is full": "Grow.", "b is full": "Grow.", "c is down": ""}
    details = [{"Text": text, "Cure": cure, "Weight": "problem"} for text, cure in cures.items()]
    with redirect_stderr(sys.stdout):
        nothing = {"Nodes": [], "Causes": [], "Notices": []}
        _show_health({"Healthy": False, "Problems": list(cures), "Details": details, **nothing}, [])
    assert capsys.readouterr().out.endswith("* a is full\n* b is full\nGrow.\n* c is down\n")
