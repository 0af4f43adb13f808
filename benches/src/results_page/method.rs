//! The paragraphs of `benches/RESULTS.md` that say how the figures were measured.

use std::{fs, thread};

use crate::{
    case::WORKERS,
    grpc::MESSAGE_BYTES,
    link::{MAX_SEGMENT, MTU},
    load::CONNECTIONS,
    measure::Plan,
    memory::{IDLE_TIME, RESPONSE_BYTES},
    protocols::{LANES_WARM_UP, WARM_UP},
    traffic::size_text,
    workspace::BODY_BYTES,
};

/// The title, the machine, the versions and the command.
pub(super) fn introduction(plan: &Plan, versions: &[String]) -> String {
    let processors = thread::available_parallelism().map_or(1, usize::from);
    let model = processor_model().map_or_else(String::new, |model| format!(" ({model})"));
    let versions = versions.join("; ");
    let Plan { rounds, seconds, .. } = plan;
    format!(
        "# Cost of the proxies

CPU time per request of all proxies on the way, with {WORKERS} workers in each sidecar. The proxies are measured in turn, in {rounds} rounds of {seconds} s each.
Each number is the median of its rounds, each ratio one of medians. Load, proxies and backend share {processors} processors{model}:
compare the ratios, not the absolute numbers.

To measure again: `cargo run --release -p isthmus-benches -- all --rounds {rounds} --seconds {seconds} --write`. It prints how to install the programs
that are missing. [docs/development/benchmarks.md](../docs/development/benchmarks.md) has its options.

Measured: {versions}."
    )
}

/// The method of `protocols`.
pub(super) fn protocols(plan: &Plan) -> String {
    let seconds = plan.seconds;
    let warm_up = WARM_UP.as_millis();
    let lanes_warm_up = LANES_WARM_UP.as_secs();
    let message = size_text(MESSAGE_BYTES);
    format!(
        "### Method

| pattern | load |
| --- | --- |
| concurrent | 32 connections; with HTTP/2 and gRPC, 4 connections with 8 streams each. gRPC calls are unary |
| one-connection | one request at a time |
| new-connections | 8 connections at a time, each for one request, with a full TLS handshake between the sidecars. This load comes from wrk, all others from h2load |
| download, upload | 8 connections; with HTTP/2 and gRPC, 2 connections with 4 streams each. gRPC calls are streams of {message} messages |

- The backend is nginx. It answers an upload when all of it has arrived, and ends a gRPC call with trailers. TCP rows carry HTTP/1.1 on a port that the proxies treat as opaque.
- All sidecars use mTLS and write access logs, whose lines are counted. Isthmus keeps the standard metrics of a mesh.
- Envoy and HAProxy take the way that Istio gives a request: two sidecars, and between clusters one gateway that forwards their TCP connections unread. Envoy has only its router filter and its default statistics, so the sidecars of Istio cost more. Isthmus has two gateways, whose tunnel encrypts the traffic a second time.
- HAProxy writes each line of its log at once. It is left out of gRPC downloads, some of which fail through version 2.6.
- Packets between clusters have at most {MTU} bytes. The benchmark checks the datagram size of each QUIC tunnel, and that each gateway that takes TCP limits segments to {MAX_SEGMENT} bytes. The kernel still passes packets on in batches, as it does to a network card with segmentation offload.
- CPU time and requests are counted from {warm_up} ms after the start of h2load, which leaves out the handshakes of its connections. A load lasts {seconds} s, and half as long for HAProxy and in rows without bounds.
- With lanes, the count begins after {lanes_warm_up} s, and lanes must carry four fifths of the bytes. Connections that last less than a second or two cost as much as without lanes.
- `÷ envoy` is the CPU time of Isthmus divided by that of Envoy. Latencies are those at full load. A proxy with a failed request has no figures in that row."
    )
}

/// The heading and the method of `memory`.
pub(super) fn memory() -> String {
    let response = size_text(RESPONSE_BYTES);
    let idle = IDLE_TIME.as_secs();
    format!(
        "## Memory of idle connections

The growth of each process's resident memory, divided by the number of connections; the kernel's socket buffers are not part of it. Each connection
goes to another cluster, has carried a response of {response}, and has been idle for at least {idle} s. A TCP connection passes through all four processes.
An HTTP/1.1 connection ends at the client's sidecar, which has a pool for the rest of the way. There are 10,000 connections unless `--connections` or the
limit of open files sets another number."
    )
}

/// The heading and the method of `hop`, `pair` and `remote`.
pub(super) fn cases() -> String {
    format!(
        "## Small requests in other configurations

HTTP/1.1 keep-alive from wrk, {CONNECTIONS} connections, {BODY_BYTES} B, metrics on.

| case | way of a request | access logs |
| --- | --- | --- |
| hop | load → proxy → backend, in plaintext | off |
| pair | load → proxy → mTLS → proxy → backend | off |
| remote | load → sidecar → gateways → sidecar → backend in another cluster, with mTLS from sidecar to sidecar | on |

In `remote`, Envoy has the filters, retries and log format that Istio configures, and its gateway routes by the server name. Envoy and nginx keep
their default statistics, which are fewer than the standard metrics of a mesh that Isthmus keeps; Istio's filters for such metrics are not part of Envoy."
    )
}

fn processor_model() -> Option<String> {
    let info = fs::read_to_string("/proc/cpuinfo").ok()?;
    let (_, model) = info.lines().find(|line| line.starts_with("model name"))?.split_once(':')?;
    Some(model.trim().to_owned())
}
