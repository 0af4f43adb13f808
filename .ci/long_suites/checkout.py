"""What a run tests: a commit, the uncommitted changes, and the programs that variables name in place of a build."""

import hashlib
import os
import subprocess
from collections.abc import Iterable
from dataclasses import dataclass
from pathlib import Path

from long_suites.errors import RefusedError
from long_suites.paths import ROOT
from long_suites.suite import Suite

OVERRIDES = ("ISTHMUS_BIN", "ISTHMUS_ARM64_BIN")


@dataclass(frozen=True)
class Program:
    """An `isthmus` that a variable names."""

    path: Path
    # The checksum also covers the `isthmus-proxy` beside it.
    checksum: str


@dataclass(frozen=True)
class Checkout:
    """Everything that decides whether a stored result still counts."""

    commit: str
    # The checksum of the uncommitted changes, if there are any.
    changes: str | None
    # The programs by the names of their variables.
    programs: dict[str, Program]

    @staticmethod
    def read() -> Checkout:
        files = changed_files()
        changes = checksum(ROOT, files) if files else None
        programs = {variable: read_program(variable) for variable in OVERRIDES if os.environ.get(variable)}
        return Checkout(git("rev-parse", "HEAD").strip(), changes, programs)

    @property
    def label(self) -> str:
        """The commit as the table shows it."""
        return self.commit[:10] + (f"+changes.{self.changes}" if self.changes else "")

    def program_of(self, suite: Suite) -> Program | None:
        return self.programs.get(suite.override or "")


def git(*arguments: str) -> str:
    # Without the option, `git status` would take a lock that a command of the user may need.
    try:
        ran = subprocess.run(["git", "--no-optional-locks", *arguments], cwd=ROOT, capture_output=True, check=False)
    except OSError as error:
        raise RefusedError(f"Results are stored by commit, but git cannot be run: {error}. Install git.") from error
    if ran.returncode != 0:
        raise RefusedError(f"Results are stored by commit, so {ROOT} must be a git clone. {os.fsdecode(ran.stderr).strip()}")
    return os.fsdecode(ran.stdout)


def changed_files() -> list[str]:
    """Returns the files that differ from the commit, including new ones that git does not ignore."""
    entries = git("status", "--porcelain", "-z", "--untracked-files=all", "--no-renames").split("\0")
    return sorted({entry[3:] for entry in entries if entry})


def read_program(variable: str) -> Program:
    path = Path(os.environ[variable]).absolute()
    if not path.is_file() or not os.access(path, os.X_OK):
        raise RefusedError(f"{variable} names {path}, which is not a program. Name an `isthmus`, or unset the variable.")
    return Program(path, checksum(path.parent, [path.name, "isthmus-proxy"]))


def checksum(directory: Path, names: Iterable[str]) -> str:
    """Returns a short checksum of the names, modes and contents of these files."""
    digest = hashlib.sha256()
    for name in names:
        file = directory / name
        digest.update(os.fsencode(name) + b"\0")
        try:
            digest.update(b"%o\0" % file.stat().st_mode + hashlib.sha256(file.read_bytes()).digest())
        except OSError:
            # A deleted file counts by its name alone.
            continue
    return digest.hexdigest()[:8]
