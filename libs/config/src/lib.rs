//! From the objects that users write to the model that proxies and gateways run on.
//!
//! Only control, the Kubernetes adapter and the command line use this crate. Proxies, gateways and the federation know the
//! compiled model alone, so they neither contain this code nor are rebuilt when it changes. Like `isthmus-mesh`, it has no
//! clock and no async code, and only [`search`] does I/O.
//!
//! | module | content |
//! | --- | --- |
//! | [`search`] | which files of a directory are configuration, and how they are read |
//! | [`resource`] | the objects that users write, and their parser |
//! | [`compile`](mod@compile) | from objects, workloads, statements and decisions to the model |
//! | [`analysis`] | the faults of configuration files, without a mesh |
//! | [`explain`](mod@explain) | what a proxy would do with a request, and why |
//! | [`readiness`] | whether a cluster could take over the calls that another cluster serves |

pub mod analysis;
mod compat;
pub mod compile;
pub mod explain;
pub mod readiness;
pub mod resource;
pub mod search;
