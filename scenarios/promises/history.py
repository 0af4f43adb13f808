"""What servers and clients have seen, and the checks that read it after a run."""

import collections
import time
from collections.abc import Iterator
from dataclasses import dataclass, field


@dataclass
class Call:
    """One call of a client."""

    service: str
    cluster: str
    began: float = field(default_factory=time.monotonic)
    ended: float | None = None
    # The cluster that has confirmed it.
    server: str | None = None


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


@dataclass
class History:
    calls: list[Call] = field(default_factory=list)
    deliveries: list[Delivery] = field(default_factory=list)
    holds: list[Hold] = field(default_factory=list)
    # Streams that have ended in order without being whole.
    cut_streams: list[int] = field(default_factory=list)
    # The services whose calls must stay in the cluster of their client, and those with one writer.
    resident: set[str] = field(default_factory=set)
    single_active: set[str] = field(default_factory=set)

    def violations(self) -> list[str]:
        checks = [self.second_writers, self.repetitions, self.false_confirmations, self.late_writes, self.calls_abroad]
        cut = [f"{self.describe(number)} was cut, and looked complete" for number in self.cut_streams]
        return [violation for check in checks for violation in check()] + cut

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
