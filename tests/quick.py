"""`make test`: runs the quick tests in several processes of pytest, and ends with one count and one exit code.

Each process collects only its own share of the files. With pytest-xdist, every worker would collect all files and send
each report to a further process, which is a large part of the work when most tests take a few milliseconds.
The arguments are passed on to pytest.
"""

import json
import os
import signal
import subprocess
import sys
import time
from concurrent.futures import ThreadPoolExecutor

from tests import parts

PROCESSES = min((os.cpu_count() or 1) + 1, 8)
"""The extra process uses the time in which a test waits for a disk or an election."""
NO_TESTS = 5
"""The exit code with which pytest says that it has selected no test."""
ELSEWHERE = (
    "The heavy tests (simulators, fuzzers, browsers, whole clusters) are in: make test-slow",
    "As root, make test-hosts has real systemd and engines, and make test-machines real storage.",
)


def follow(share, process):
    """Print a process's progress at once, and the rest of its report when it has ended. Return its outcomes."""
    report, outcomes = [], {}
    for line in process.stdout:
        if line.startswith(parts.OUTCOMES):
            outcomes = json.loads(line.removeprefix(parts.OUTCOMES))
        elif line.endswith("%]\n"):
            sys.stdout.write(f"{share} {line}")
        else:
            report.append(f"{share} {line}")
    sys.stdout.write("".join(report))
    if (process.wait() not in (0, NO_TESTS) or not outcomes) and not outcomes.get("failed"):
        outcomes["failed"] = [f"share {share}, which has ended early with exit code {process.returncode}"]
    return outcomes


def main(arguments):
    began = time.monotonic()
    shares = [f"{number}/{PROCESSES}" for number in range(1, PROCESSES + 1)]
    command = [sys.executable, "-m", "pytest", "-q", "--part", "quick", *arguments, "--share"]
    processes = [subprocess.Popen([*command, share], stdout=subprocess.PIPE, errors="replace") for share in shares]

    def interrupt(*_):
        for process in processes:
            process.send_signal(signal.SIGINT)

    signal.signal(signal.SIGTERM, interrupt)
    signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C reaches the processes too, which then report and end.
    with ThreadPoolExecutor(PROCESSES) as threads:
        results = list(threads.map(follow, shares, processes))

    passed = sum(result.get("passed", 0) for result in results)
    failed = [name for result in results for name in result["failed"]]
    skipped = [reason for result in results for reason in result.get("skipped", ())]
    count = f"{passed} passed, {len(failed)} failed, {len(skipped)} skipped in {time.monotonic() - began:.2f}s"
    lines = ["", *parts.about_skips(skipped), *ELSEWHERE, "", *(f"FAILED {name}" for name in failed), count]
    sys.stdout.writelines(f"{line}\n" for line in lines)
    # One share may be empty, but a run without any test is a mistake.
    return 1 if failed else min(process.returncode for process in processes)


if __name__ == "__main__":
    sys.exit(main(sys.argv[1:]))
