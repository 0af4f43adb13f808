"""What servers and clients have seen, and the checks that read it after a run."""

import collections
import time
from collections.abc import Iterator
from dataclasses import dataclass, field

# The status has to name a service whose callers have failed for this many seconds.
NAMED_AFTER = 15


@dataclass
class Call:
    """One call of a client."""

    service: str
    cluster: str
    began: float = field(default_factory=time.monotonic)
    ended: float | None = None
    # The cluster that has confirmed it.
    server: str | None = None
    # False if the name had no address, or the client's own proxy was away. The mesh cannot know of such a call.
    has_entered: bool = False


@dataclass(frozen=True)
class Delivery:
    """A call that has reached a server."""

    call: int
    cluster: str
    # False if the server belongs to a database, and another server is its primary.
    is_primary: bool


@dataclass(frozen=True)
class Hold:
    """A time in which a switchover has held all new calls to a service."""

    service: str
    began: float
    ended: float


@dataclass(frozen=True)
class Status:
    """An answer of `isthmus status`."""

    asked: float
    # The headline, the consequences and the problems.
    text: str
    # The clusters whose processes a step has stopped or paused. They may be unable to report their clients.
    disturbed: frozenset[str]


@dataclass
class History:
    calls: list[Call] = field(default_factory=list)
    deliveries: list[Delivery] = field(default_factory=list)
    holds: list[Hold] = field(default_factory=list)
    statuses: list[Status] = field(default_factory=list)
    # Streams that have ended in order without being whole.
    cut_streams: list[int] = field(default_factory=list)
    # The lengths of the transfers that have outlived their fault, and what has happened to the other transfers.
    whole_transfers: list[int] = field(default_factory=list)
    broken_transfers: list[str] = field(default_factory=list)
    # What the second team or a full disk has done to the first team.
    harms: list[str] = field(default_factory=list)
    # The services whose calls must stay in the cluster of their client, and those with one writer.
    resident: set[str] = field(default_factory=set)
    single_active: set[str] = field(default_factory=set)

    def violations(self) -> list[str]:
        checks = [self.second_writers, self.repetitions, self.false_confirmations, self.late_writes, self.calls_abroad]
        checks.append(self.unnamed_failures)
        cut = [f"{self.describe(number)} was cut, and looked complete" for number in self.cut_streams]
        return self.harms + [violation for check in checks for violation in check()] + cut + self.broken_transfers

    def describe(self, number: int) -> str:
        call = self.calls[number]
        return f"call {number} from {call.cluster} to {call.service} at {call.began - self.calls[0].began:.1f} s"

    def second_writers(self) -> Iterator[str]:
        for delivery in self.deliveries:
            if not delivery.is_primary:
                yield f"{self.describe(delivery.call)} was written in the standby {delivery.cluster}"

    def repetitions(self) -> Iterator[str]:
        for number, count in collections.Counter(delivery.call for delivery in self.deliveries).items():
            if count > 1 and self.calls[number].service in self.single_active:
                yield f"{self.describe(number)} was written {count} times"

    def false_confirmations(self) -> Iterator[str]:
        delivered = {(delivery.call, delivery.cluster) for delivery in self.deliveries}
        for number, call in enumerate(self.calls):
            if call.server and (number, call.server) not in delivered:
                yield f"{self.describe(number)} was confirmed by {call.server}, which never got it"

    def late_writes(self) -> Iterator[str]:
        for delivery in self.deliveries:
            call = self.calls[delivery.call]
            for hold in self.holds:
                if hold.service == call.service and call.ended and hold.began < call.began and call.ended < hold.ended:
                    yield f"{self.describe(delivery.call)} was abandoned during a switchover, and written afterwards"

    def calls_abroad(self) -> Iterator[str]:
        for delivery in self.deliveries:
            call = self.calls[delivery.call]
            if call.service in self.resident and delivery.cluster != call.cluster:
                yield f"{self.describe(delivery.call)} has left its region for {delivery.cluster}"

    def unnamed_failures(self) -> Iterator[str]:
        for status, service, cluster in self.lasting_failures():
            if f"/{service}" not in status.text:
                at = status.asked - self.calls[0].began
                yield f"calls from {cluster} to {service} had failed for {NAMED_AFTER} s at {at:.1f} s, and the status was: {status.text}"

    def lasting_failures(self) -> Iterator[tuple[Status, str, str]]:
        """Yields each status with each service and client whose calls had all failed for long enough."""
        # The statuses are in the order of time, so one pass over the calls serves them all. A long run has many of both.
        endings = collections.deque(sorted(((call.ended, call) for call in self.calls if call.ended), key=lambda one: one[0]))
        recent: collections.deque[Status] = collections.deque()
        failing_since: dict[tuple[str, str], float] = {}
        for status in self.statuses:
            since = status.asked - NAMED_AFTER
            recent.append(status)
            while recent[0].asked < since - NAMED_AFTER:
                recent.popleft()
            disturbed = {cluster for other in recent for cluster in other.disturbed}
            while endings and endings[0][0] <= status.asked:
                ended, call = endings.popleft()
                if call.server or not call.has_entered:
                    failing_since.pop((call.service, call.cluster), None)
                else:
                    failing_since.setdefault((call.service, call.cluster), ended)
            for (service, cluster), began in failing_since.items():
                if began <= since and cluster not in disturbed:
                    yield status, service, cluster
