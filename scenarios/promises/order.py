"""Chooses the steps of a run from its seed."""

import itertools
import random
from collections.abc import Awaitable, Callable, Iterator

from scenarios.harness import Failed
from scenarios.promises.disk_steps import DiskSteps
from scenarios.promises.steps import Steps
from scenarios.promises.stream_steps import StreamSteps
from scenarios.promises.team_steps import TeamSteps

Step = Callable[[], Awaitable[None]]


def shuffled(steps: list[Step], dice: random.Random, count: int) -> Iterator[Step]:
    """Every step comes once before any step comes twice."""
    rounds = [dice.sample(steps, len(steps)) for _ in range(count)]
    return itertools.islice(itertools.chain(*rounds), count)


def mixed(steps: Steps, stream_steps: StreamSteps, count: int) -> list[Step]:
    """Every fifth step is a fault under open streams. Emulated links offer more such faults, so there it is every second step."""
    period = 2 if steps.mesh.emulates_wan else 5
    general = shuffled(steps.all(), steps.dice, count)
    under_streams = shuffled(stream_steps.all(), stream_steps.dice, count)
    return [next(general if number % period else under_streams) for number in range(1, count + 1)]


def with_team_and_disks(steps: list[Step], team_steps: TeamSteps, disk_steps: DiskSteps) -> Iterator[Step]:
    """After every fifth step, the second team writes objects and a disk fills up. After every tenth, the team uses up a limit."""
    limits = shuffled(team_steps.at_limits(), team_steps.dice, len(steps))
    full_disks = shuffled(disk_steps.all(), disk_steps.dice, len(steps))
    for number, step in enumerate(steps, start=1):
        yield step
        if number % 5 == 0:
            yield team_steps.team_writes_random_objects
            # There is none if this process may not mount.
            yield from itertools.islice(full_disks, 1)
        if number % 10 == 0:
            yield next(limits)


def matching(known: list[Step], dice: random.Random, count: int, words: list[str]) -> list[Step]:
    """Takes only the steps whose names contain one of the words."""
    chosen = [step for step in known if any(word in step.__name__ for word in words)]
    if not chosen:
        raise Failed(f"--only matches none of {', '.join(step.__name__ for step in known)}")
    return list(shuffled(chosen, dice, count))
