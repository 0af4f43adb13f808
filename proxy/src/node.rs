//! The proxy of a node: it serves every ambient pod there with the code of a sidecar, and without any privilege.
//! `docs/architecture/node-proxy.md` describes it.
//!
//! ```text
//!  agent ══ listeners, sockets ══► link ─► service ─► instance, for each pod ─► scheduler, for each thread
//!                                            ▲            │
//!  control ══ one feed ═════════► distribution            └══ registration, reports ══► control
//! ```
//! A pod has its own certificate, policies, pools, metrics and limits. The pods share the catalog of services, the state
//! of the paths to other clusters, and the threads.
//!
//! | module | purpose |
//! | --- | --- |
//! | `run`, `config` | the process and its configuration |
//! | `link`, `sockets`, `listeners` | the connection to the agent, and what it passes on |
//! | `service` | starts and ends instances |
//! | `distribution` | gives each pod its part of the feed |
//! | `instance` | one pod, from its certificate to its last connection |
//! | `scheduler` | divides a thread among pods |
//! | `memory`, `cgroup` | divides the container's memory among pods |
//! | `status`, `admin`, `metrics` | what is shown of the pods |

mod admin;
mod cgroup;
mod config;
mod distribution;
mod instance;
mod link;
mod listeners;
mod memory;
mod metrics;
mod run;
mod scheduler;
mod service;
mod sockets;
mod status;

pub use self::{config::Config, run::serve};
