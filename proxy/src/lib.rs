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
//! pure functions of `isthmus-mesh`. Without an application, the same code is an ingress, or the cluster proxy for pods
//! without a sidecar. For many workloads at once, it is the proxy of a node.
//!
//! A program loads the [`Settings`], and gives them to [`start`].
//!
//! A module imports only modules that stand below it in this table.
//!
//! | module | purpose |
//! | --- | --- |
//! | `compat`, `internal` | the forms of earlier releases, which nothing here uses; what only the program `isthmus` needs |
//! | `run`, [`node`] | the processes: a sidecar or an ingress, and the proxy of all ambient pods of a node |
//! | `listeners` | accepts clients: the explicit proxy, the addresses of services, redirected traffic |
//! | `ingress` | serves clients from outside the mesh, if the proxy has no application |
//! | `inbound` | ends mTLS and passes requests to the application; answers the kubelet's probes |
//! | `outbound` | serves the application's requests, connections, UDP flows and DNS queries |
//! | `tasks` | the clients of control and of the gateways, the export of telemetry, `isthmus trace`, the Workload API |
//! | `filters` | runs scripts, authorizers, rate limits, compression and gRPC-Web, in every direction |
//! | `security` | authenticates and authorizes the callers of `inbound` and `ingress` |
//! | `routing` | selects route, cluster and endpoint, makes the attempts, and retries |
//! | `protocol` | protocol detection, the HTTP server, heads, bodies, responses and byte copying |
//! | `worker` | the state of a workload, such as its policies and filters, and the state of each worker |
//! | `snapshot` | the immutable configuration that requests are decided on |
//! | `upstream` | connections and their pools, the state of endpoints and paths |
//! | `telemetry`, [`metrics`] | metrics, access logs, spans and taps |
//! | `tls`, [`jwt`] | certificates from Secrets and the servers that use them; the verification of tokens |
//! | `config` | the [`Settings`], from a file or from the environment of an injected pod |

#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests are the clients and servers around a proxy"))]

mod clock;
mod compat;
mod config;
mod error;
mod filters;
mod inbound;
mod ingress;
mod internal;
pub mod jwt;
mod listeners;
mod log_limit;
pub mod metrics;
pub mod node;
mod outbound;
mod protocol;
mod routing;
mod run;
mod security;
mod seeded_map;
mod snapshot;
mod tasks;
mod telemetry;
mod tls;
mod upstream;
mod worker;

pub use config::{AccessLog, ApplicationMetrics, Format, Ingress, Listener, Settings, pod, probe};
pub use error::Error;
pub use run::start;

#[doc(hidden)]
#[allow(deprecated)]
pub use crate::compat::{
    config::Config,
    options::Options,
    run::{run, run_with, serve, serve_with},
};

/// The parsers that the fuzz targets call.
pub mod parsers {
    pub use crate::{
        protocol::detect::{ClientHello, read_client_hello, server_name},
        upstream::connect::parse_server_name,
        worker::istio::metadata::{decode as decode_istio_metadata, from_baggage as istio_metadata_from_baggage},
    };
}
