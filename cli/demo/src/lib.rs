//! Applications to run beside a sidecar: the four of Istio's Bookinfo sample, and an echo. They know nothing of the
//! mesh.
//!
//! Each is one process with one address. It calls others through its sidecar and passes trace headers on, as
//! applications should. Every response names its server (`x-served-by`, `x-served-cluster`, `x-served-zone`), and every
//! application serves the gRPC echo, so that a test can count endpoints over any protocol.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`config`] | application, addresses and sidecar |
//! | [`bookinfo`] | productpage, details, reviews v1 to v3 and ratings, with the paths of Istio's sample |
//! | [`echo`] | returns what it received over HTTP/1.1, HTTP/2, gRPC, WebSocket and TCP |
//! | [`fault`] | delays, errors, queues and hangs on request |
//! | [`outbound`] | calls through the sidecar |
//! | [`server`] | listens, serves, drains |

mod application;
pub mod bookinfo;
pub mod config;
pub mod echo;
pub mod error;
pub mod fault;
pub mod outbound;
pub mod proto;
pub mod reply;
pub mod server;

pub use config::{App, AppConfig};
pub use error::Error;
pub use server::run;
