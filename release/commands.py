"""Runs other programs, reports progress, and says how to install the programs that are missing."""

import os
import shlex
import shutil
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path

APT_INSTALL = "sudo apt-get install -y --no-install-recommends"


class ReleaseError(Exception):
    """A failure whose message names the cause and the remedy. It is printed without a traceback."""


@dataclass(frozen=True)
class Tool:
    """A command or an absolute path, and either its Debian package or another way to install it."""

    name: str
    package: str = ""
    installation: str = ""

    def is_installed(self) -> bool:
        return bool(shutil.which(self.name)) or (Path(self.name).is_absolute() and Path(self.name).exists())


def require(tools: list[Tool]) -> None:
    """Fails with one message for all missing tools, so that nobody installs them one run at a time."""
    missing = [tool for tool in dict.fromkeys(tools) if not tool.is_installed()]
    if not missing:
        return
    packages = sorted({tool.package for tool in missing if tool.package})
    lines = [f"{APT_INSTALL} {' '.join(packages)}"] if packages else []
    lines += [tool.installation for tool in missing if tool.installation]
    names = ", ".join(tool.name for tool in missing)
    raise ReleaseError(f"these tools are missing: {names}. On Debian, install them with:\n  " + "\n  ".join(lines))


def output_of(*command: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> bytes:
    """Runs a command and returns its standard output. `env` adds to the environment."""
    environment = {**os.environ, "LC_ALL": "C.UTF-8", **(env or {})}
    line = shlex.join(map(str, command))
    try:
        result = subprocess.run(command, cwd=cwd, env=environment, stdin=subprocess.DEVNULL, capture_output=True)
    except OSError as error:
        raise ReleaseError(f"`{line}` did not start: {error.strerror}") from error
    if result.returncode != 0:
        text = (result.stdout[-2000:] + result.stderr[-4000:]).decode(errors="replace").strip()
        raise ReleaseError(f"`{line}` failed with status {result.returncode}:\n{text}")
    return result.stdout


def run(*command: str | Path, cwd: Path | None = None, env: Mapping[str, str] | None = None) -> str:
    """Like `output_of`, for a command that prints text."""
    return output_of(*command, cwd=cwd, env=env).decode()


@contextmanager
def step(title: str) -> Iterator[None]:
    """Prints when a step begins, and how long it took."""
    print(f"{title} ...", file=sys.stderr, flush=True)
    started = time.monotonic()
    yield
    print(f"  {time.monotonic() - started:.1f} s", file=sys.stderr, flush=True)
