"""Counts the instructions that each role executes for one unit of each path."""

import tempfile
from collections import Counter
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from pathlib import Path

from benches.instructions.counted_mesh import ROLES, CountedMesh
from benches.instructions.load import PATHS, DataPath
from scenarios.harness import Failed, run


@dataclass(frozen=True)
class Count:
    """The instructions per unit of a path, in both processes of a role together."""

    path: DataPath
    role: str
    rounds: list[int]

    @property
    def instructions(self) -> int:
        # A timer or a new pooled connection adds to some rounds, so the cheapest round is the count.
        return min(self.rounds)


def totals_by_role(mesh: CountedMesh) -> Counter[str]:
    with ThreadPoolExecutor(len(mesh.proxies)) as pool:
        counts = list(pool.map(lambda proxy: proxy.counter.instructions(), mesh.proxies))
    totals: Counter[str] = Counter()
    for proxy, count in zip(mesh.proxies, counts, strict=True):
        totals[proxy.role] += count
    return totals


def count_path(mesh: CountedMesh, path: DataPath, address: str) -> list[Count]:
    rounds: dict[str, list[int]] = {role: [] for role in ROLES.values()}
    with path.connect(address) as send:
        # The warm-up opens connections, and grows buffers and windows.
        send(path.requests_per_round)
        before = totals_by_role(mesh)
        for _ in range(path.rounds):
            send(path.requests_per_round)
            after = totals_by_role(mesh)
            for role, counts in rounds.items():
                count = (after[role] - before[role]) // path.requests_per_round
                if count <= 0:
                    raise Failed(f"Callgrind counted no instructions of the {role} for {path.name}")
                counts.append(count)
            before = after
    return [Count(path, role, counts) for role, counts in rounds.items()]


def wait_until_ready(mesh: CountedMesh) -> str:
    """Returns the address of the service, once a request has reached it."""
    address = mesh.until_ready(mesh.service_address)

    def send_one() -> None:
        with PATHS[0].connect(address) as send:
            send(1)

    mesh.until_ready(send_one)
    mesh.until_ready(mesh.check_tunnels)
    return address


def count_all(mesh: CountedMesh) -> list[Count]:
    address = wait_until_ready(mesh)
    mesh.silence()
    repeated_at_start = mesh.repeated_attempts()
    for proxy in mesh.proxies:
        proxy.counter.start_counting()
    counts = [count for path in PATHS for count in count_path(mesh, path, address)]
    for proxy in mesh.proxies:
        proxy.counter.stop_counting()
    mesh.check_tunnels()
    if repeated := mesh.repeated_attempts() - repeated_at_start:
        raise Failed(f"{repeated} attempts were hedges or retries, so the counts are not those of plain requests")
    return counts


def measure(binary: Path, first_number: int, configuration: list[Path]) -> list[Count]:
    """Starts a mesh, counts all paths, and removes the mesh."""
    with tempfile.TemporaryDirectory(prefix="isthmus-") as name:
        directory = Path(name)
        # Each Valgrind would take seconds to read the symbols.
        stripped = directory / "isthmus"
        run(["strip", "-o", stripped, binary])
        mesh = CountedMesh(stripped, directory)
        with mesh.counting(first_number, configuration):
            return count_all(mesh)
