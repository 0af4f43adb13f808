//! Compares the CPU cost of Isthmus with that of other proxies, on the same machine and at the same time.
//!
//! There are three cases, each with 32 keep-alive connections of HTTP/1.1, a body of 100 bytes, and metrics enabled:
//! - **hop**: one proxy without TLS, load → proxy → backend;
//! - **pair**: two sidecars, load → proxy → mTLS → proxy → backend;
//! - **remote**: a call to another cluster, load → sidecar → gateways → sidecar → backend, with access logs.
//!
//! The result is the CPU time per request of the proxy processes (user and system time of `/proc/PID/stat`). Operators
//! pay for CPU time, and other load on the machine affects it least. All proxies keep running and get the load in turn
//! (C B A A B C …), so that changes of the machine affect all of them. The table shows medians and ratios.
//!
//! `--baseline BINARY` measures a second build of Isthmus in the same rounds, to see what a change costs.
//!
//! The example `feed` measures something else: control and a sidecar in a mesh with many services.
//!
//! | module, from the bottom up | purpose |
//! | --- | --- |
//! | [`case`] | the proxies, and the arrangements |
//! | [`tools`] | finds the required programs |
//! | [`process`] | child processes and their CPU time |
//! | [`http`] | a minimal client |
//! | [`load`] | runs the load generator wrk |
//! | [`certificates`], [`nginx_config`] | files for the backend and for proxies |
//! | [`workspace`] | directory, addresses and backend |
//! | [`counters`], [`access_logs`] | check that the proxies count and log the requests |
//! | [`proxies`] | starts each proxy |
//! | [`measure`] | runs the rounds |
//! | [`signals`] | compares a bare hop with one that has metrics, an access log and traces |
//! | [`report`], [`results_page`] | medians and ratios; `benches/RESULTS.md` |

pub mod access_logs;
pub mod case;
pub mod certificates;
pub mod counters;
pub mod http;
pub mod load;
pub mod measure;
pub mod nginx_config;
pub mod process;
pub mod proxies;
pub mod report;
pub mod results_page;
pub mod signals;
pub mod tools;
pub mod workspace;
