"""`make test`: runs the quick tests in several processes of pytest, and ends with one count and one exit code.

Each process collects only its own share of the files. With pytest-xdist, every worker would collect all files and send
each report to a further process, which is a large part of the work when most tests take a few milliseconds.
The arguments are passed on to pytest.
"""

import os
import re
import subprocess
import sys
import time
from collections import Counter
from concurrent.futures import ThreadPoolExecutor

NO_TESTS = 5
"""The exit code with which pytest says that it has selected no test."""
PROCESSES = min((os.cpu_count() or 1) + 1, 8)
"""The extra process uses the time in which a test waits for a disk or an election."""
ELSEWHERE = """
The heavy tests (simulators, fuzzers, browsers, whole clusters) are in: make test-slow
As root, make test-hosts has real systemd and engines, and make test-machines real storage.
"""


def run_share(number, arguments):
    """Return pytest's exit code and its report. Its lines of progress are printed at once."""
    share = f"{number}/{PROCESSES}"
    command = [sys.executable, "-m", "pytest", "-q", "--part", "quick", "--share", share, *arguments]
    report = []
    with subprocess.Popen(command, stdout=subprocess.PIPE, text=True, errors="replace") as process:
        for line in process.stdout:
            if line.endswith("%]\n"):
                sys.stdout.write(f"{share} {line}")
            else:
                report.append(line)
    return process.returncode, "".join(report).strip()


def main(arguments):
    began, counts = time.monotonic(), Counter(passed=0, failed=0)
    with ThreadPoolExecutor(PROCESSES) as threads:
        results = list(threads.map(lambda number: run_share(number, arguments), range(1, PROCESSES + 1)))
    for number, (code, report) in enumerate(results, 1):
        sys.stdout.write(f"\nShare {number}/{PROCESSES} ended with exit code {code}.\n{report}\n")
        found, last_line = Counter(), report.rpartition("\n")[2]
        for count, outcome in re.findall(r"(\d+) (passed|failed|error|skipped)", last_line):
            found[outcome.replace("error", "failed")] += int(count)
        if code not in (0, NO_TESTS) or not re.search(r" in [\d.]+s", last_line):
            found["failed"] = max(found["failed"], 1)  # A process that has crashed prints no count.
        counts.update(found)
    total = ", ".join(f"{count} {outcome}" for outcome, count in counts.items())
    sys.stdout.write(f"{ELSEWHERE}\n{total} in {time.monotonic() - began:.2f}s\n")
    # One share may be empty, but a run without any test is a mistake.
    return 1 if counts["failed"] else min(code for code, _ in results)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
