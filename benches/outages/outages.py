"""The 22 simulated outages."""

from benches.outages.behaviours import fails, hangs, has_failing_database, has_lossy_network, is_slow, refuses_when_full, warms_up
from benches.outages.pods import Service
from benches.outages.situation import (
    ROOMY,
    Situation,
    east_shrinks_to,
    east_stalls,
    everywhere,
    from_east,
    from_everywhere,
    in_pods,
)
from benches.outages.topology import callers
from benches.outages.traffic import Source
from scenarios.harness import EAST, EUROPE, WEST


def east_is_lost_to_cold_pods(service: Service) -> None:
    east_shrinks_to(0)(service)
    # A pod that has had requests in the calm time is already warm, or partly so.
    everywhere(warms_up)(service)


HOME_FULL = Situation(
    "home-full",
    "Home at 125 %, others idle",
    "us-east can serve 40 requests a second, and its load rises from 20 to 50.",
    slots=ROOMY | {EAST: 2},
    calm=from_east(20),
    load=from_east(50),
    is_overload=True,
)

ALL_FULL = Situation(
    "all-full",
    "All clusters at 135 %",
    "The clusters can serve 40, 30 and 30 requests a second. The load of each rises from 85 % to 135 %.",
    slots={EAST: 2, WEST: 2, EUROPE: 3},
    calm=from_everywhere(34, 25.5, 25.5),
    load=from_everywhere(54, 40.5, 40.5),
    is_overload=True,
)

OUTAGES = (
    HOME_FULL,
    Situation(
        "scaled-down",
        "Scaled down to one pod",
        "us-east gets 40 requests a second and loses three of its four pods. The last one can serve 15.",
        slots=ROOMY | {EAST: 3},
        calm=from_east(40),
        fault=east_shrinks_to(1),
        is_overload=True,
    ),
    Situation(
        "survivor",
        "Failover overloads the survivor",
        "us-east gets 30 requests a second and loses all pods. Each other cluster can serve 30, and has 10 of its own.",
        slots={EAST: 3, WEST: 2, EUROPE: 3},
        calm=(Source(callers(EAST), 30), Source(callers(WEST), 10), Source(callers(EUROPE), 10)),
        fault=east_shrinks_to(0),
        is_overload=True,
    ),
    Situation(
        "crowded-zone",
        "Crowded zone",
        "The three pods of us-west can serve 20 requests a second each. The load of the zone with one pod rises from 10 to 36.",
        slots={WEST: 4, EUROPE: 12},
        calm=(Source(callers(WEST, "b"), 10),),
        load=(Source(callers(WEST, "b"), 36),),
        is_overload=True,
    ),
    ALL_FULL,
    Situation(
        "stall",
        "Stall of 4 s",
        "us-east can serve 60 requests a second and gets 43. Its pods stop for 4 s, and then work off their queues.",
        slots=ROOMY | {EAST: 3},
        calm=from_east(43),
        fault=east_stalls(4),
        is_overload=True,
    ),
    Situation(
        "slow-pod",
        "One slow pod",
        "One pod of us-east becomes ten times as slow.",
        calm=from_east(40),
        fault=in_pods(is_slow(10), EAST, count=1),
    ),
    Situation(
        "pod-500",
        "One pod answers 500",
        "One pod of us-east fails every request at once.",
        calm=from_east(40),
        fault=in_pods(fails(500), EAST, count=1),
    ),
    Situation(
        "flaky-pod",
        "One pod fails 30 %",
        "One pod of us-east fails 30 % of its requests at once.",
        calm=from_east(40),
        fault=in_pods(fails(500, share=0.3), EAST, count=1),
    ),
    Situation(
        "only-pod-of-zone",
        "The only pod of a zone answers 500",
        "Both zones of us-west send 20 requests a second. The only pod of one zone fails every request.",
        calm=(Source(callers(WEST), 40),),
        fault=in_pods(fails(500), WEST, "b"),
    ),
    Situation(
        "pod-hangs",
        "One pod hangs",
        "One pod of us-east accepts requests and never answers.",
        calm=from_east(40),
        fault=in_pods(hangs, EAST, count=1),
    ),
    Situation(
        "cluster-hangs",
        "A cluster hangs",
        "All pods of us-east accept requests and never answer.",
        calm=from_east(40),
        fault=in_pods(hangs, EAST),
    ),
    Situation(
        "release-500",
        "A release answers 500",
        "All pods of us-east answer 500 at once.",
        calm=from_east(40),
        fault=in_pods(fails(500), EAST),
    ),
    Situation(
        "release-503",
        "A release answers 503",
        "All pods of us-east answer 503 at once.",
        calm=from_east(40),
        fault=in_pods(fails(503), EAST),
    ),
    Situation(
        "pod-internal",
        "One pod answers INTERNAL",
        "One pod of us-east fails every gRPC call at once, with the status in the headers.",
        protocol="grpc",
        calm=from_east(40),
        fault=in_pods(fails(500), EAST, count=1),
    ),
    Situation(
        "release-trailers",
        "A release fails in trailers",
        "All pods of us-east begin each gRPC response, and end it with INTERNAL in the trailers.",
        protocol="grpc",
        calm=from_east(40),
        fault=in_pods(fails(500, is_in_trailers=True), EAST),
    ),
    Situation(
        "errors-everywhere",
        "30 % fail everywhere, equal clusters",
        "Each cluster can serve 60 requests a second and gets 40. A shared database fails 30 % of them, at any pod.",
        slots={EAST: 3, WEST: 4, EUROPE: 6},
        calm=from_everywhere(40, 40, 40),
        fault=everywhere(has_failing_database),
    ),
    Situation(
        "errors-unequal",
        "30 % fail everywhere, unequal clusters",
        "The same database fails. The clusters can serve 100, 15 and 20 requests a second, and get 60, 5 and 8.",
        slots={EAST: 5, WEST: 1, EUROPE: 2},
        calm=(Source(callers(EAST), 60), Source(callers(WEST, "a"), 5), Source(callers(EUROPE), 8)),
        fault=everywhere(has_failing_database),
    ),
    Situation(
        "pod-429",
        "One pod answers 429",
        "One pod of us-east refuses every request at once.",
        calm=from_east(40),
        fault=in_pods(fails(429), EAST, count=1),
    ),
    Situation(
        "full-429",
        "A full cluster answers 429",
        "us-east can serve 40 requests a second, and its load rises from 20 to 50. A pod refuses what would wait over 0.2 s.",
        slots=ROOMY | {EAST: 2},
        calm=from_east(20),
        load=from_east(50),
        fault=everywhere(refuses_when_full),
        is_overload=True,
    ),
    Situation(
        "gray-zone",
        "Gray zone",
        "The pods of one zone of us-east fail 15 % of their requests at once, and another 15 % after 3 s.",
        calm=from_east(40),
        fault=in_pods(has_lossy_network, EAST, "a"),
    ),
    Situation(
        "cold-standby",
        "Cold standby",
        "us-east gets 75 requests a second and loses all pods. The others begin three times as slow, and warm up with use.",
        calm=from_east(75),
        fault=east_is_lost_to_cold_pods,
        is_overload=True,
    ),
)
