//! The sidecar: it accepts the connections of an application, routes and balances their requests, and authenticates
//! both sides with mTLS. `docs/architecture/request-path.md` follows a request through it.
//!
//! ```text
//!  application ─► listeners ─► outbound ─► route ─► forward ─► upstream ═══ mTLS ═══► inbound ─► application
//!                                 │
//!                              snapshot ◄─ control_client ◄─ control
//! ```
//! Each worker is a thread with its own listeners, connections and metric handles. Only what must hold for the whole
//! process, such as the open requests of an endpoint, is shared (docs/architecture/decisions.md, 20). The decisions themselves are
//! pure functions of `isthmus-core`. Without an application, the same code is an ingress, or the cluster proxy for pods
//! without a sidecar. For many workloads at once, it is the proxy of a node.
//!
//! | module | purpose |
//! | --- | --- |
//! | `run` | starts the process and its worker threads |
//! | [`node`] | the process that serves all ambient pods of a node |
//! | `background`, `description` | the other tasks of a worker; what `isthmus explain` asks of a workload |
//! | `config` | configuration, from a file or from the environment of an injected pod |
//! | `listeners` | accepts clients: the explicit proxy, the addresses of services, redirected traffic |
//! | `outbound` | finds the service that the application calls, and records the call |
//! | `inbound` | ends mTLS and passes requests to the application; answers the kubelet's probes |
//! | `ingress` | serves clients from outside the mesh, if the proxy has no application (`docs/traffic/ingress.md`) |
//! | `udp` | carries the UDP flows of clients to an endpoint, in this or another cluster |
//! | `security` | authenticates and authorizes the callers of `inbound` and `ingress` |
//! | `filter_chain` | runs the filters and rate limits of a request, in every direction |
//! | `scripts`, `script_programs` | what a Lua script sees and may do of a message; the compiled scripts of a worker |
//! | `grpc_web` | translates calls in gRPC-Web to gRPC |
//! | `route` | selects the route and the destination of a request |
//! | `forward` | selects cluster and endpoint, makes the attempts, and retries |
//! | `callout` | the proxy's own requests |
//! | `servers`, `credentials` | the listeners of an ingress, and certificates from Secrets |
//! | [`jwt`], `jwks` | verifies the tokens of requests; fetches their keys |
//! | `upstream` | connections and their pools, endpoint and path state, rate limits |
//! | `snapshot` | the immutable configuration that requests are decided on |
//! | `filters` | the filters of this workload, and the buckets of its rate limits |
//! | `policies` | the security policies that select this workload |
//! | `control_client` | receives configuration from control, registers the workload, sends load reports |
//! | `subscription` | asks control for the pods of a headless import, once the application needs them |
//! | `istio` | the second certificate and the peer metadata, while an Istio runs beside the mesh |
//! | `gateway_client` | receives path updates from the local gateways |
//! | `dns` | answers the application's DNS queries for names of the mesh |
//! | `workload_api` | serves the SPIFFE Workload API to the application |
//! | `telemetry` | metrics, access logs, spans and taps |
//! | `export` | sends spans and log records to collectors |
//! | `trace` | runs the requests of `isthmus trace` |
//! | `worker` | the state of one worker, and the state that all workers share |
//! | `canonical` | the form in which a request is judged and forwarded |
//! | `detect` | tells HTTP from other protocols by a client's first bytes |
//! | `http_server`, `headers`, `response`, `local_reply`, `body`, `body_tunnel`, `copy`, `idle` | pieces that `inbound` and `outbound` share |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests are the clients and servers around a proxy"))]

mod admissions;
mod background;
mod body;
mod body_tunnel;
mod callout;
mod canonical;
mod clock;
mod config;
mod control_client;
mod copy;
mod credentials;
mod description;
mod detect;
mod dns;
mod error;
mod export;
mod filter_chain;
mod filters;
mod forward;
mod gateway_client;
mod grpc_web;
mod headers;
mod http_server;
mod idle;
mod in_flight;
mod inbound;
mod ingress;
mod istio;
mod jwks;
pub mod jwt;
mod listeners;
mod local_reply;
mod mesh_headers;
pub mod node;
mod outbound;
mod policies;
mod refusal_reason;
mod response;
mod route;
mod run;
mod script_programs;
mod scripts;
mod security;
mod servers;
mod snapshot;
mod subscription;
mod telemetry;
mod tls_transport;
mod trace;
mod udp;
mod upstream;
mod worker;
mod workload_api;

pub use config::{AccessLog, ApplicationMetrics, Config, Format, Ingress, Listener, pod, probe};
pub use error::Error;
pub use run::{run, serve};

/// The parsers that the fuzz targets call.
pub mod parsers {
    pub use crate::{
        detect::{ClientHello, read_client_hello},
        istio::metadata::{decode as decode_istio_metadata, from_baggage as istio_metadata_from_baggage},
        upstream::connect::parse_server_name,
    };
}
