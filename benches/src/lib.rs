//! Compares the CPU cost of Isthmus with that of other proxies, on the same machine and at the same time.
//!
//! `protocols` measures HTTP/1.1, HTTP/2, gRPC and TCP from 300 B to 1 MB, in a cluster and between clusters, beside
//! Envoy and HAProxy. `memory` measures what an idle connection costs in each sidecar and gateway.
//!
//! Beside these there are three cases, each with 32 keep-alive connections of HTTP/1.1, a body of 100 bytes, and metrics enabled:
//! - **hop**: one proxy without TLS, load → proxy → backend;
//! - **pair**: two sidecars, load → proxy → mTLS → proxy → backend;
//! - **remote**: a call to another cluster, load → sidecar → gateways → sidecar → backend, with access logs.
//!
//! The result is the CPU time per request of the proxy processes, user and system time together. Operators
//! pay for CPU time, and other load on the machine affects it least. All proxies keep running and get the load in turn
//! (C B A A B C …), so that changes of the machine affect all of them. The table shows medians and ratios.
//!
//! `--baseline BINARY` measures a second build of Isthmus in the same rounds, to see what a change costs.
//!
//! The example `feed` measures something else: control and a sidecar in a mesh with many services. The example `fleet`
//! measures a cluster in a mesh with many clusters.
//!
//! | module, from the bottom up | purpose |
//! | --- | --- |
//! | [`case`] | the proxies, and the arrangements |
//! | [`traffic`], [`rows`] | the protocols and sizes, and the rows of `protocols` with their bounds |
//! | [`tools`] | finds the required programs |
//! | [`process`], [`cpu_clock`] | child processes and their CPU time |
//! | [`http`], [`grpc`] | minimal clients |
//! | [`load`] | runs the load generator wrk |
//! | [`certificates`], [`nginx_config`] | files for the backend and for proxies |
//! | [`workspace`] | directory, addresses and backend |
//! | [`backend`], [`h2load`] | the backend and the load generator of `protocols` |
//! | [`counters`], [`access_logs`] | check that the proxies count and log the requests |
//! | [`link`] | checks the packet size and the transport between clusters |
//! | [`proxies`] | starts each proxy |
//! | [`measure`] | runs the rounds |
//! | [`signals`] | compares a bare hop with one that has metrics, an access log and traces |
//! | [`scripts`] | compares a sidecar with one that runs a Lua script |
//! | [`report`] | medians and ratios |
//! | [`protocols`], [`memory`] | measure the rows, and idle connections |
//! | [`results`], [`chart`], [`results_page`] | tables and JSON of a run; its chart; `benches/RESULTS.md` |

pub mod access_logs;
pub mod backend;
pub mod case;
pub mod certificates;
pub mod chart;
pub mod counters;
pub mod cpu_clock;
pub mod grpc;
pub mod h2load;
pub mod http;
pub mod link;
pub mod load;
pub mod measure;
pub mod memory;
pub mod nginx_config;
pub mod process;
pub mod protocols;
pub mod proxies;
pub mod report;
pub mod results;
pub mod results_page;
pub mod rows;
pub mod scripts;
pub mod signals;
pub mod tools;
pub mod traffic;
pub mod workspace;
