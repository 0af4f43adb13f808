"""Runs the commands of a measurement, and turns their failures into one kind of error."""

import subprocess
from pathlib import Path

TIMEOUT_SECONDS = 60


class MeasurementError(Exception):
    """There is no valid count, so nothing can be compared with a bound."""


def output_of(*command: str | Path) -> str:
    shown = " ".join(map(str, command))
    try:
        done = subprocess.run(command, capture_output=True, text=True, timeout=TIMEOUT_SECONDS)
    except OSError as error:
        raise MeasurementError(f"`{shown}` did not start: {error}") from error
    except subprocess.TimeoutExpired as error:
        raise MeasurementError(f"`{shown}` did not end within {TIMEOUT_SECONDS} s") from error
    if done.returncode:
        raise MeasurementError(f"`{shown}` failed: {done.stderr.strip() or done.stdout.strip()}")
    return done.stdout
