"""What the command knows about a suite."""

from dataclasses import dataclass

from long_suites.needs import Need


@dataclass(frozen=True)
class Suite:
    """One unit of work with a verdict. An interrupted suite begins again from its start."""

    name: str
    description: str
    # A recipe of .ci/long-recipes and its arguments, with spaces between them.
    recipe: str
    # The suite is ended and fails after this time, which includes its builds.
    limit_minutes: float
    needs: tuple[Need, ...] = ()
    # The kind of build that takes most of its compile time. The nightly workflow has one cache for each kind.
    build: str = "long"
    # The variable that names a program to test in place of a new build, if the suite reads one.
    override: str | None = "ISTHMUS_BIN"
    uses_test_bed: bool = False
