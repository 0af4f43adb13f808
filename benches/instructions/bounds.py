"""The file of bounds, and how a count compares with its bound."""

import enum
import json
import platform
import re
from dataclasses import asdict, dataclass
from pathlib import Path

from benches.instructions.counted_mesh import ROLES
from benches.instructions.load import PATHS
from benches.instructions.measurement import Count
from scenarios.harness import Failed, run

# A new bound is this much above its count. Runs differ by less than half of that.
HEADROOM = 0.1
# Below this share of its bound, a count could grow by a quarter without being seen.
LOOSE_BELOW = 0.8
RECORD = "record new bounds with `.ci/instructions --write`"


class BoundsError(Exception):
    """The file of bounds cannot be used."""


class Verdict(enum.StrEnum):
    WITHIN = "within"
    ABOVE = "above"
    FAR_BELOW = "farBelow"


def toolchain_of(binary: Path) -> str:
    """Names what changes counts without a change of the repository: the compiler, the architecture and the C library."""
    compiler = re.search(r"rustc version (\S+)", run(["readelf", "--string-dump=.comment", binary]))
    if not compiler:
        raise Failed(f"{binary} does not name its Rust compiler; is it a build of isthmus?")
    return f"rustc {compiler[1]}, {platform.machine()}, {' '.join(platform.libc_ver())}"


@dataclass(frozen=True)
class Comparison:
    count: Count
    bound: int

    @property
    def verdict(self) -> Verdict:
        if self.count.instructions > self.bound:
            return Verdict.ABOVE
        return Verdict.FAR_BELOW if self.count.instructions < self.bound * LOOSE_BELOW else Verdict.WITHIN

    def message(self) -> str | None:
        """Says what to do, unless the count is within its bound."""
        count = self.count
        fact = f"{count.path.name}: the {count.role} execute {count.instructions:,} instructions per {count.path.unit}"
        match self.verdict:
            case Verdict.ABOVE:
                remedy = f"Make the path cheaper, or {RECORD} and give the reason in the commit."
                return f"FAILED: {fact}, above the bound of {self.bound:,}. {remedy}"
            case Verdict.FAR_BELOW:
                return f"note: {fact}, far below the bound of {self.bound:,}. To keep the gain, {RECORD}."
            case Verdict.WITHIN:
                return None


@dataclass(frozen=True)
class Bounds:
    toolchain: str
    # By path, then by role.
    instructions: dict[str, dict[str, int]]

    @classmethod
    def above(cls, counts: list[Count], toolchain: str) -> Bounds:
        instructions: dict[str, dict[str, int]] = {}
        for count in counts:
            instructions.setdefault(count.path.name, {})[count.role] = round(count.instructions * (1 + HEADROOM))
        return cls(toolchain, instructions)

    @classmethod
    def read(cls, file: Path) -> Bounds:
        """Fails unless the file has a bound for each path and role."""
        try:
            stored = json.loads(file.read_text())
            by_path = stored["instructions"]
            instructions = {path.name: {role: int(by_path[path.name][role]) for role in ROLES.values()} for path in PATHS}
            return cls(stored["toolchain"], instructions)
        except KeyError as error:
            raise BoundsError(f"{file} lacks the key {error}; {RECORD}") from error
        except (OSError, TypeError, ValueError) as error:
            raise BoundsError(f"{file} cannot be read: {error}; {RECORD}") from error

    def write(self, file: Path) -> None:
        try:
            file.write_text(json.dumps(asdict(self), indent=2) + "\n")
        except OSError as error:
            raise BoundsError(f"{file} cannot be written: {error}") from error

    def compare(self, count: Count) -> Comparison:
        return Comparison(count, self.instructions[count.path.name][count.role])

    def toolchain_note(self, toolchain: str) -> str | None:
        # The repository pins no compiler. The bounds still apply, because a check that rests after each upgrade sees nothing.
        if toolchain == self.toolchain:
            return None
        return (
            f"note: the bounds are for {self.toolchain}, and the counts for {toolchain}. That alone can move the counts. "
            f"To tell the two causes apart, {RECORD} on a commit without your change."
        )
