"""Writes the results page with the method, the chart, and the JSON from which both can be made again."""

from pathlib import Path

from benches.outages import chart, envoy_config, oracle, tables
from benches.outages.guards import CHAIN, GUARDS
from benches.outages.outages import OUTAGES
from benches.outages.results import MAX_CPU_PERCENT, MAX_LAG_MS, MAX_LAG_P95_MS, MAX_PEAK_CPU_PERCENT, STEP_SECONDS, Results
from benches.outages.summary import scores
from benches.outages.way import ISTHMUS
from scenarios.harness import Failed

DIRECTORY = "benches/outages"
CHART = "docs/images/outages.svg"


def introduction(results: Results) -> str:
    versions = [f"the baseline {version}" if name == "baseline" else version for name, version in results.versions.items()]
    busiest = max(results.batches, key=lambda batch: batch.cpu_percent)
    return f"""\
# Goodput in outages

`benches/outages/run --write` makes this page; [Benchmarks](../../docs/development/benchmarks.md#outages) has its options. \
The figures are from one run on {results.date}, on {results.machine}, with {", ".join(versions)}. \
The busiest of its {len(results.batches)} batches had this load: {busiest.describe()}. \
[results.json](results.json) has all figures.

![The goodput of Isthmus and Envoy in {len(OUTAGES)} outages](../../{CHART})"""


def method(results: Results) -> str:
    settings = results.settings
    return f"""\
## Method

A trial is one situation on one way. It begins with {settings.calm_seconds} s of calm load. Then the fault begins, and the \
requests of the next {settings.seconds} s are measured. They arrive at random times, whatever became of earlier requests, and \
every way gets the same arrivals (seed {settings.seed}). Half of the ordinary HTTP/1.1 requests are POSTs.

- **Goodput** is the share of requests that succeed before their caller gives up, which it does after 2 s. Callers wait longer \
for the slow routes, streams and bursts of the guards. A long poll that a pod holds until its caller cancels has succeeded.
- **The p99** counts a failed request with the time that it took.
- **Sent abroad** is the share of requests that reach an application in another cluster.

The clusters us-east, us-west and eu-west have four, three and two pods. Each cluster has two zones with two callers each. \
A pod is like a pool of threads. A request waits for a slot and holds it for 0.1 to 0.3 s, even if its caller has left. \
Unless a situation says otherwise, each cluster can serve 120 requests a second, and us-east sends 40.

| way | what carries the requests |
| --- | --- |
| Oracle | No proxy. It knows every fault and queue, and takes the nearest sound pod with a wait of at most \
{oracle.SHORT_WAIT:.1f} s. Otherwise it takes the shortest wait, or fails the request at once if that exceeds \
{oracle.LONGEST_WAIT:.1f} s |
| Isthmus | A mesh of `isthmus up` with its sidecars and gateways. A service has a Service and a ServiceExport, and no policy |
| Isthmus, whenFull | The same, with a FailoverPolicy that says only `whenFull: Fail`. It runs where all clusters are full, and \
its score takes the other situations from Isthmus without a policy |
| Baseline | A mesh of an earlier build of Isthmus, without a policy. It runs only with `--baseline` |
| Envoy flat | `LEAST_REQUEST` over all pods, without localities or retries. Each caller has its own upstream cluster, and calls \
the pods directly |
| Envoy tuned | The same, with priorities for the zone, the cluster and each other cluster. Outlier detection ejects a pod for \
at least {envoy_config.EJECTION_SECONDS} s after {envoy_config.ERRORS_IN_A_ROW} errors in a row. Attempts on the ordinary route end \
after {envoy_config.PER_TRY_SECONDS} s. Timeouts, 502 to 504, 429 and their gRPC statuses get {envoy_config.RETRIES} retries in other priorities, \
whatever their method, and at most {envoy_config.MAX_CONCURRENT_RETRIES} at once for a caller |

With delay, the round trips are 30 ms from us-east to us-west, 80 ms from us-east to eu-west, and 140 ms between those two. \
A mesh then runs on the [emulated network](../../docs/failover/network-emulation.md). For Envoy and the oracle each attempt \
waits for its round trip instead, so they pay for no handshake and no gateway.

Pods work by sleeping, so many trials run at once, as separate services of one mesh or one Envoy. A batch counts as disturbed \
if the processors were over {MAX_CPU_PERCENT} % busy on average or over {MAX_PEAK_CPU_PERCENT} % for {STEP_SECONDS} s, or if the \
event loop of pods and callers was over {MAX_LAG_P95_MS} ms late at p95 or ever {MAX_LAG_MS} ms late. It then runs once more, in \
two halves.

The situations are small simulations of outages, and one run gives no confidence interval. They do not cover large \
bodies, many callers, or applications that slow down as their concurrency rises."""


def situations() -> str:
    rows = [[one.title, f"`{one.name}`", one.description] for one in (*OUTAGES, *GUARDS, CHAIN)]
    return "## Situations\n\n" + tables.Table("Situations", ["situation", "name", "what happens"], rows).markdown()


def markdown(results: Results) -> str:
    parts = [introduction(results), "## Summary", tables.headlines(results).markdown(), *tables.remarks(results), tables.LEGEND]
    for table in tables.measurements(results):
        parts += [f"## {table.title}", table.markdown()]
    return "\n\n".join([*parts, method(results), situations()]) + "\n"


def write(results: Results, as_json: str, root: Path) -> None:
    score = scores(results, has_delay=False).get(ISTHMUS)
    if score is None or score.situations != len(OUTAGES):
        raise Failed("Nothing was written, because the page needs Isthmus and the oracle in all outages without delay.")
    (root / DIRECTORY / "results.json").write_text(as_json)
    (root / DIRECTORY / "RESULTS.md").write_text(markdown(results))
    (root / CHART).write_text(chart.draw(results))
