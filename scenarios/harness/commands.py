"""Runs other programs, and turns their failures into `Failed`."""

import os
import shutil
import subprocess
from collections.abc import Mapping, Sequence
from pathlib import Path

from scenarios.harness.errors import Failed, Skipped

ROOT = Path(__file__).resolve().parents[2]


def run(
    command: Sequence[object],
    text: str | None = None,
    environment: Mapping[str, str] | None = None,
    timeout: float = 420,
    directory: Path = ROOT,
) -> str:
    """Runs a command and returns its output. The timeout is longer than those that the commands get as arguments."""
    words = [str(part) for part in command]
    try:
        ran = subprocess.run(
            words, input=text, capture_output=True, text=True, timeout=timeout, cwd=directory, env=os.environ | (environment or {})
        )
    except subprocess.TimeoutExpired as error:
        raise Failed(f"{' '.join(words)}: not within {timeout} s") from error
    if ran.returncode:
        raise Failed(f"{' '.join(words)}: {ran.stdout[-2000:]}{ran.stderr[-2000:]}".strip())
    return ran.stdout


def require(*programs: str) -> None:
    if missing := [program for program in programs if not shutil.which(program)]:
        raise Skipped(f"needs {', '.join(missing)}")
