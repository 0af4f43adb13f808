"""Describes the machine and its load. On a saturated machine, the figures measure the processors and not the link."""

import os
from pathlib import Path

BUSY_PERCENT = 85


def describe() -> str:
    lines = Path("/proc/cpuinfo").read_text().splitlines()
    model = next((line.partition(":")[2].strip() for line in lines if line.startswith("model name")), os.uname().machine)
    return f"{os.cpu_count()} cores of {model}, Linux {os.uname().release.partition('-')[0]}"


def idle_seconds() -> float:
    """Returns the time for which a processor has been idle, on average."""
    return float(Path("/proc/uptime").read_text().split()[1]) / (os.cpu_count() or 1)
