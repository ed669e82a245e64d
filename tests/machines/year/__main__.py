"""`make year ARGS="--minutes 90 --seed 1"`. The exit code is 1 if a law is broken."""

import argparse
import os
import secrets
import shutil
import sys
import time

from tests.machines import clock, image
from tests.machines.lab import Lab
from tests.machines.year import beginning
from tests.machines.year.months import Months
from tests.machines.year.site import Site


def live(site, seed, minutes):
    months, end = Months(site, seed), time.monotonic() + minutes * 60
    site.say(f"seed {seed}")
    try:
        months.first_month()
        while time.monotonic() < end:
            months.month()
        months.last_day()
    except Exception:
        site.say(site.describe())
        raise
    finally:
        for word, counts in (("happened", months.happened), ("were refused or failed", months.refused)):
            site.say(f"{counts.total()} events {word}: {', '.join(f'{n} {kind}' for kind, n in counts.most_common())}")


def main():
    parser = argparse.ArgumentParser(description="Live through an owner's year on three guests, and check five laws.")
    parser.add_argument("--minutes", type=float, default=90, help="begin no further month after so long (default: 90)")
    parser.add_argument(
        "--seed", type=int, default=secrets.randbelow(10**6), help="decides the events (default: random)"
    )
    options = parser.parse_args()
    missing = (f"there is no {name}" for name in ("restic", "rclone") if not shutil.which(name))
    if reason := image.lacking() or next(missing, ""):
        sys.exit(f"The year can't run: {reason}.")
    if not clock.FAKETIME.exists():
        sys.exit("The year can't run: the package libfaketime isn't installed.")
    os.umask(0o022)
    with Lab(image.build(), slowdown=beginning.SLOWDOWN) as lab:
        live(Site(lab, beginning.load(lab)), options.seed, options.minutes)


if __name__ == "__main__":
    main()
