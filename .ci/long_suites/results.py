"""The stored results. Each suite has a file and a log in the directory of the commit on which it ran."""

import json
import os
from dataclasses import asdict, dataclass, field
from enum import Enum
from pathlib import Path

from long_suites.checkout import Checkout
from long_suites.paths import STATE
from long_suites.suite import Suite


class Outcome(Enum):
    PASSED = "passed"
    FAILED = "failed"
    NOT_RUN = "not run"


@dataclass(frozen=True)
class Result:
    """The last attempt to run a suite on one commit."""

    outcome: Outcome
    # The label of the checkout.
    commit: str
    # The time in UTC, in the form of RFC 3339.
    started: str
    seconds: int | None = None
    # Why the suite has failed or has not run.
    reason: str | None = None
    # The variable and its value, if the suite tested a given program.
    override: str | None = None
    log: str | None = None
    # The lines of the output that begin with `SKIPPED`, without that word.
    skipped: list[str] = field(default_factory=list)
    # The parts that the output names after `PASSED`, such as `story install.join`.
    passed_parts: list[str] = field(default_factory=list)


def file_of(suite: Suite, checkout: Checkout, extension: str) -> Path:
    """Returns where a file of a suite belongs. A run with a given program has files of its own, and so never counts for a build."""
    program = checkout.program_of(suite)
    return STATE / checkout.label / f"{suite.name}@{program.checksum if program else 'build'}.{extension}"


def write_atomically(file: Path, text: str) -> None:
    file.parent.mkdir(parents=True, exist_ok=True)
    partial = file.with_name(f"{file.name}.part")
    with partial.open("w") as output:
        output.write(text)
        output.flush()
        os.fsync(output.fileno())
    partial.replace(file)


def store(suite: Suite, checkout: Checkout, result: Result) -> None:
    fields = asdict(result) | {"outcome": result.outcome.value}
    write_atomically(file_of(suite, checkout, "json"), json.dumps(fields, indent=2) + "\n")


def read(file: Path) -> Result | None:
    """Returns None for a missing or damaged file, so that its suite runs again."""
    try:
        fields = json.loads(file.read_text())
        return Result(**(fields | {"outcome": Outcome(fields["outcome"])}))
    except OSError, ValueError, KeyError, TypeError:
        return None


def current(suite: Suite, checkout: Checkout) -> Result | None:
    return read(file_of(suite, checkout, "json"))


def latest_elsewhere(suite: Suite, checkout: Checkout) -> Result | None:
    """Returns the last verdict on another commit, or with another program."""
    own = file_of(suite, checkout, "json")
    others = [read(file) for file in STATE.glob(f"*/{suite.name}@*.json") if file != own]
    verdicts = [result for result in others if result and result.outcome is not Outcome.NOT_RUN]
    return max(verdicts, key=lambda result: result.started, default=None)
