"""The clusters and workloads of `isthmus up`. Every way has its pods and callers in these places."""

from dataclasses import dataclass

from scenarios.harness import EAST, EUROPE, WEST

# The round trips in seconds that `isthmus up --emulate-wan` begins with.
ROUND_TRIPS = {
    frozenset({EAST, WEST}): 0.03,
    frozenset({EAST, EUROPE}): 0.08,
    frozenset({WEST, EUROPE}): 0.14,
}


@dataclass(frozen=True)
class Workload:
    """A workload of the demo. The benchmark borrows its sidecar, and leaves its application idle."""

    cluster: str
    zone: str
    name: str

    @property
    def app(self) -> str:
        return self.name.split("-")[0]

    @property
    def version(self) -> str:
        return self.name.split("-")[1]


# Each zone has two callers. The workloads of version v1 also have a pod of each service.
WORKLOADS = (
    Workload(EAST, "a", "productpage-v1-a"),
    Workload(EAST, "a", "reviews-v1-a"),
    Workload(EAST, "b", "ratings-v1-b"),
    Workload(EAST, "b", "echo-v1-b"),
    Workload(WEST, "a", "details-v1-a"),
    Workload(WEST, "a", "details-v1-a2"),
    Workload(WEST, "b", "details-v1-b"),
    Workload(WEST, "b", "reviews-v2-b"),
    Workload(EUROPE, "a", "echo-v1-a"),
    Workload(EUROPE, "a", "reviews-v3-a"),
    Workload(EUROPE, "b", "ratings-v1-b"),
    Workload(EUROPE, "b", "echo-v2-b"),
)
POD_VERSION = "v1"


def callers(cluster: str, zones: str = "ab") -> tuple[Workload, ...]:
    return tuple(workload for workload in WORKLOADS if workload.cluster == cluster and workload.zone in zones)


def round_trip(caller: Workload, server: Workload) -> float:
    if caller.cluster == server.cluster:
        return 0.0
    return ROUND_TRIPS[frozenset({caller.cluster, server.cluster})]


def distance(caller: Workload, server: Workload) -> tuple[float, bool]:
    """Sorts the caller's zone first, then the rest of its cluster, then the other clusters from near to far."""
    is_other_local_zone = caller.cluster == server.cluster and caller.zone != server.zone
    return round_trip(caller, server), is_other_local_zone
