"""The processor time and memory of processes, as the kernel counts them."""

import time
from collections.abc import Iterable
from pathlib import Path


def processor_seconds(pids: Iterable[int]) -> float:
    """User and system time of all of them together, without their children's."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # the clock that clock_getcpuclockid(3) names


def resident_mib(pids: Iterable[int]) -> float:
    """The largest of them."""
    return max(_mib(pid, "VmRSS:") for pid in pids)


def private_mib(pids: Iterable[int]) -> float:
    """The largest private memory of the processes, without shared parts, as browser tabs share much."""
    return max(_private_kib(pid) for pid in pids) / 1024


def _private_kib(pid: int) -> int:
    lines = Path(f"/proc/{pid}/smaps_rollup").read_text().splitlines()
    return sum(int(line.split()[1]) for line in lines if line.startswith("Private_"))


def reset_peak(pids: Iterable[int]) -> None:
    """Reset the peaks to the present memory."""
    for pid in pids:
        Path(f"/proc/{pid}/clear_refs").write_text("5")


def peak_mib(pids: Iterable[int]) -> float:
    """The largest that any of them was since `reset_peak`."""
    return max(_mib(pid, "VmHWM:") for pid in pids)


def _mib(pid: int, name: str) -> float:
    return int(Path(f"/proc/{pid}/status").read_text().split(name)[1].split()[0]) / 1024
