"""What describes a situation, and the faults that situations are made of."""

from collections.abc import Callable, Iterable, Mapping
from dataclasses import dataclass, field
from typing import Any

from benches.outages.behaviours import works
from benches.outages.pods import Behaviour, Protocol, Service
from benches.outages.topology import callers
from benches.outages.traffic import Source
from scenarios.harness import EAST, EUROPE, WEST

Fault = Callable[[Service], None]
# Takes the name of a service and the port of its pods. Returns objects for a mesh, each as its cluster, kind and spec.
Config = Callable[[str, int], Iterable[tuple[str, str, dict[str, Any]]]]

# With four, three and two pods, each cluster serves 120 requests a second.
ROOMY = {EAST: 6, WEST: 8, EUROPE: 12}


@dataclass(frozen=True)
class Situation:
    name: str
    title: str
    # A sentence for the results page, with the sizes.
    description: str
    calm: tuple[Source, ...]
    # The sources during the measurement, if they differ from those of the calm time.
    load: tuple[Source, ...] | None = None
    # What happens to the service when the measurement begins. In a chain it happens to the last service.
    fault: Fault | None = None
    slots: Mapping[str, int] = field(default_factory=lambda: ROOMY)
    behaviour: Behaviour = works
    protocol: Protocol = "http"
    chain_length: int = 1
    # Situations of overload are also measured with delay between the clusters.
    is_overload: bool = False
    config: Config = lambda _name, _port: ()


def from_east(rate: float) -> tuple[Source, ...]:
    return (Source(callers(EAST), rate),)


def from_everywhere(east: float, west: float, europe: float) -> tuple[Source, ...]:
    """Gives each pod of a cluster the same load. For that, zone a of us-west sends twice as much as its zone b."""
    return (
        Source(callers(EAST), east),
        Source(callers(WEST, "a"), west * 2 / 3),
        Source(callers(WEST, "b"), west / 3),
        Source(callers(EUROPE), europe),
    )


def in_pods(behaviour: Behaviour, cluster: str, zones: str = "ab", count: int | None = None) -> Fault:
    """Gives the behaviour to the first `count` pods of these zones, or to all of them."""

    def fault(service: Service) -> None:
        for pod in service.pods_in(cluster, zones)[:count]:
            pod.behaviour = behaviour
            pod.is_sound = False

    return fault


def everywhere(behaviour: Behaviour) -> Fault:
    """No pod is then better than another, so all of them still count as sound."""

    def fault(service: Service) -> None:
        for pod in service.pods:
            pod.behaviour = behaviour

    return fault


def east_shrinks_to(count: int) -> Fault:
    def fault(service: Service) -> None:
        for pod in service.pods_in(EAST)[count:]:
            service.pods.remove(pod)

    return fault


def east_stalls(seconds: float) -> Fault:
    def fault(service: Service) -> None:
        for pod in service.pods_in(EAST):
            pod.stall(seconds)

    return fault
