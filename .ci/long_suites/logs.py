"""Reads the log of a suite."""

import os
from pathlib import Path

# The end of a log that is searched for its last lines.
TAIL_BYTES = 16_384


def last_lines(log: Path, count: int) -> list[str]:
    with log.open("rb") as file:
        file.seek(max(0, file.seek(0, os.SEEK_END) - TAIL_BYTES))
        lines = file.read().decode(errors="replace").splitlines()
    return [line for line in lines if line.strip()][-count:]


def lines_after(log: Path, word: str) -> list[str]:
    """Returns the rest of each line that begins with this word, without repetitions."""
    with log.open(errors="replace") as file:
        lines = [line.strip() for line in file if line.lstrip().startswith((f"{word} ", f"{word}:"))]
    return list(dict.fromkeys(line.removeprefix(word).lstrip(": ") for line in lines))


def part_of(line: str) -> str:
    """Returns `story faults.nodes` for the line `story faults.nodes: needs --fault`."""
    return line.partition(": ")[0]
