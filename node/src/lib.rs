//! The node agent: it captures the traffic of the pods on its node, so that these pods need no privileges.
//!
//! ```text
//! control ──► feed ──► pods ──► /proc: the pod's oldest process ──┐
//!                        │                                        ├─► network namespace ─► rules ─► the gate opens
//! runtime ──► CNI plugin ┴──► the descriptor of the namespace ────┘
//! ```
//! A pod waits at its gate ([`isthmus_capture::gate`]) until the rules are active. So whatever goes wrong here delays a
//! pod, and never lets it run outside the mesh. The plugin only makes the rules come earlier.
//!
//! The agent is privileged, and therefore small. It reads no traffic, may read only its Namespace object, and takes from a
//! tenant only the options of the gate. A descriptor keeps its namespace alive, so the agent keeps one only for a pod without a
//! sidecar, and only while its sandbox exists. Rules stay when it stops.
//!
//! | module | purpose |
//! | --- | --- |
//! | [`mod@run`], [`config`], [`error`], `metrics` | the process, its configuration, its errors, its metrics |
//! | `pods` | decides when to look for a pod with a sidecar, and when to check its rules |
//! | `service` | carries those decisions out |
//! | [`ambient`] | pods without a sidecar, the proxy of the node, and the generations of an upgrade |
//! | [`removal`] | tells the removal of the agent from an outage |
//! | `announcer` | metrics, log and Events about a pod |
//! | [`procfs`], `symlinks` | finds the network namespace of a pod, and the files of the node |
//! | `preflight` | tries whether the node's kernel takes the rules |
//! | [`namespace`], `nameservers` | makes the rules active in a namespace; the nameservers whose queries they redirect |
//! | `bbr` | loads the congestion control that the node's gateways ask for |
//! | [`cni`] | the CNI plugin, its installation, and the socket at which it calls |

pub mod ambient;
mod announcer;
mod bbr;
pub mod cni;
mod compat;
pub mod config;
pub mod error;
pub mod metrics;
mod nameservers;
pub mod namespace;
mod pods;
mod preflight;
pub mod procfs;
pub mod removal;
pub mod run;
mod service;
mod symlinks;

pub use self::{config::Config, error::Error, run::run};
