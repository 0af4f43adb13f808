"""The links of the benchmark, and the ways in which a download crosses them."""

from dataclasses import dataclass

TUNNEL = "tunnel"
# The names of the other ways are those of the kernel's congestion controllers.
WAYS = {TUNNEL: "Isthmus", "cubic": "CUBIC", "bbr": "BBR"}

# Several links of this rate fit on two slow cores.
MBIT = 20
RTT_MS = 40
BDP_BYTES = MBIT * RTT_MS * 125


@dataclass(frozen=True)
class Row:
    name: str
    title: str
    # The options of `isthmus link set` that change the link under the download.
    change: str = ""
    # The link before the change. A queue of 0 holds one bandwidth-delay product, also after the change.
    rtt_ms: int = RTT_MS
    mbit: int = MBIT
    queue_bytes: int = 0
    # The congestion controller of a TCP download that joins the tunnel at the time of the change.
    competitor: str | None = None
    # The times before the change, between the change and the measurement, and of the measurement.
    warm_up_seconds: int = 8
    settle_seconds: int = 10
    measured_seconds: int = 10
    # True if one trial takes so much CPU time that no other trial may run beside it.
    runs_alone: bool = False

    def first_settings(self) -> str:
        return f"--delay {self.rtt_ms * 500}us --rate {self.mbit}mbit --queue {self.queue_bytes}"


def sharing(competitor: str, products: int) -> Row:
    title = f"Beside {WAYS[competitor]}, buffer of {products} × BDP"
    # Shares swing for longer than the throughput of a single download does.
    return Row(
        f"beside-{competitor}-{products}", title, queue_bytes=products * BDP_BYTES, competitor=competitor, measured_seconds=20
    )


ROWS = {
    row.name: row
    for row in (
        Row("delay-80", "Round trip grows from 2 to 80 ms", "--delay 40ms", rtt_ms=2),
        Row("delay-600", "Round trip grows from 30 to 600 ms", "--delay 300ms", rtt_ms=30),
        Row("delay-down", "Round trip falls from 200 to 20 ms", "--delay 10ms", rtt_ms=200),
        Row("rate-halves", "Rate halves to 10 Mbit/s", "--rate 10mbit", queue_bytes=BDP_BYTES),
        Row("rate-doubles", "Rate doubles to 20 Mbit/s", "--rate 20mbit", mbit=10, queue_bytes=BDP_BYTES),
        Row("loss-bursts", "1 % loss in bursts of 8 packets", "--loss 1 --burst 8"),
        Row("loss", "1 % random loss", "--loss 1"),
        Row("reordering", "5 % of the packets are reordered", "--reorder 5"),
        Row("jitter", "Jitter of ±10 ms each way", "--jitter 10ms"),
        Row("shallow-buffer", "Buffer shrinks to 0.1 × BDP", f"--queue {BDP_BYTES // 10}"),
        Row("deep-buffer", "Buffer grows to 10 × BDP", f"--queue {BDP_BYTES * 10}"),
        Row("mtu", "MTU shrinks to 1280", "--mtu 1280"),
        Row("silent-mtu", "MTU shrinks to 1280 without ICMP", "--mtu 1280 --icmp blocked"),
        Row("long-fast", "One stream at 200 Mbit/s and 150 ms", rtt_ms=150, mbit=200, warm_up_seconds=0, runs_alone=True),
        *(sharing(competitor, products) for competitor in ("cubic", "bbr") for products in (1, 4)),
    )
}
